package server

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"strings"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/pgregent/pgregent/internal/sys/hostcache"
)

// resolveThroughHostCache makes etcd reach its peers at their last known addresses while DNS fails. etcd accepts no dialer for
// its peers, so this replaces the default resolver by one whose DNS server is a function. It must run before etcd starts.
func resolveThroughHostCache() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go serveDNSQuery(server)
		return client, nil
	}}
}

// serveDNSQuery responds to one query, with the framing of DNS over TCP. After any error it closes the connection, which the
// resolver reports.
func serveDNSQuery(conn net.Conn) {
	defer func() { _ = conn.Close() }()
	var size uint16
	if binary.Read(conn, binary.BigEndian, &size) != nil {
		return
	}
	packet := make([]byte, size)
	var query dnsmessage.Message
	if _, err := io.ReadFull(conn, packet); err != nil || query.Unpack(packet) != nil {
		return
	}
	response := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: query.ID, Response: true, Authoritative: true},
		Questions: query.Questions,
	}
	for _, q := range query.Questions {
		response.Answers = append(response.Answers, answerFromHostCache(q)...)
	}
	if packet, err := response.Pack(); err == nil {
		_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(packet))), packet...))
	}
}

// answerFromHostCache does not wait long for an unknown name. The resolver may have appended a search domain, and asks for
// the name that the cache knows only afterward.
func answerFromHostCache(q dnsmessage.Question) (answers []dnsmessage.Resource) {
	header := dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}
	for _, a := range hostcache.LookupPromptly(strings.TrimSuffix(q.Name.String(), ".")) {
		switch {
		case q.Type == dnsmessage.TypeA && a.Is4():
			answers = append(answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: a.As4()}})
		case q.Type == dnsmessage.TypeAAAA && a.Is6():
			answers = append(answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AAAAResource{AAAA: a.As16()}})
		}
	}
	return answers
}
