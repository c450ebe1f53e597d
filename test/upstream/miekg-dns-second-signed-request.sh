#!/usr/bin/env bash
# miekg/dns 1.1.72: of several signed requests over one connection, only the first is signed as a server expects.
#
# One would open a connection with Client.Dial and send signed updates (TSIG) over it with ExchangeWithConn. The first is answered, and every
# other one refused: BIND 9.18 says NOTAUTH, with the TSIG error BADSIG, as if the secret were wrong. dns.Conn keeps the signature of a request
# to verify the answer, and also signs the next request with it, which only the messages of a zone transfer are (RFC 8945, 5.3.1). That holds for
# UDP and TCP. A connection for each request, as Client.Exchange makes, is the way out.
#
# Here a server reads three requests of one connection and verifies them: by themselves, and as if they continued the one before.
# Exits with 1 when that changes. Needs Go.
#
# Output seen:
#   request 1: by itself <nil>
#   request 2: by itself dns: bad signature, after request 1 <nil>
#   request 3: by itself dns: bad signature, after request 2 <nil>
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >main.go <<'GO'
package main

import (
	"fmt"
	"net"
	"time"

	"github.com/miekg/dns"
)

const secret = "c2VjcmV0"

func main() {
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	client := dns.Client{Timeout: 100 * time.Millisecond, TsigSecret: map[string]string{"key.": secret}}
	conn, err := client.Dial(server.LocalAddr().String())
	if err != nil {
		panic(err)
	}
	before := ""
	for i := 1; i <= 3; i++ {
		m := new(dns.Msg).SetQuestion("example.com.", dns.TypeSOA)
		m.SetTsig("key.", dns.HmacSHA256, 300, time.Now().Unix())
		client.ExchangeWithConn(m, conn) // nobody answers
		packet := make([]byte, 512)
		size, _, err := server.ReadFrom(packet)
		if err != nil {
			panic(err)
		}
		verify := func(before string) error { // it changes what it reads
			return dns.TsigVerify(append([]byte{}, packet[:size]...), secret, before, false)
		}
		fmt.Printf("request %d: by itself %v", i, verify(""))
		if i > 1 {
			fmt.Printf(", after request %d %v", i-1, verify(before))
		}
		fmt.Println()
		got := new(dns.Msg)
		if err := got.Unpack(packet[:size]); err != nil {
			panic(err)
		}
		before = got.IsTsig().MAC
	}
}
GO
export GOWORK=off GOFLAGS=-mod=mod
go mod init example >/dev/null 2>&1
go get github.com/miekg/dns@v1.1.72 >/dev/null 2>&1
got=$(go run .)
echo "$got"
[ "$got" = "request 1: by itself <nil>
request 2: by itself dns: bad signature, after request 1 <nil>
request 3: by itself dns: bad signature, after request 2 <nil>" ] || { echo "the behavior has changed" >&2; exit 1; }
