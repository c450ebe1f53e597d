package initrig

import (
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// NameServer is the DNS server of all machines. Their search domain is "test".
type NameServer struct {
	// IsDown makes the server drop every query.
	IsDown atomic.Bool

	addresses sync.Map // by fully qualified name
}

// StartNameServer starts a name server for the machines of rig.NewSwitch, and for the test.
func StartNameServer(t testing.TB) *NameServer {
	s := &NameServer{}
	// This setting belongs to the test's network namespace, and the mount to its mount namespace.
	require.NoError(t, os.WriteFile("/proc/sys/net/ipv4/ip_unprivileged_port_start", []byte("0"), 0))
	conn, err := net.ListenPacket("udp", rig.SwitchAddress+":53")
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	go func() { _ = dns.ActivateAndServe(nil, conn, s) }()
	config := filepath.Join(t.TempDir(), "resolv.conf")
	require.NoError(t, os.WriteFile(config, []byte("search other test\nnameserver "+rig.SwitchAddress+"\n"), 0o644))
	require.NoError(t, unix.Mount(config, "/etc/resolv.conf", "", unix.MS_BIND, ""))
	t.Cleanup(func() { _ = unix.Unmount("/etc/resolv.conf", unix.MNT_DETACH) })
	return s
}

// Set makes the member's name resolve to an address.
func (s *NameServer) Set(m *Member, address string) {
	s.addresses.Store(m.Name+".test.", address)
}

// ServeDNS implements dns.Handler.
func (s *NameServer) ServeDNS(w dns.ResponseWriter, query *dns.Msg) {
	if s.IsDown.Load() {
		return
	}
	q, response := query.Question[0], new(dns.Msg).SetReply(query)
	response.Authoritative = true
	if address, ok := s.addresses.Load(q.Name); !ok {
		response.Rcode = dns.RcodeNameError
	} else if q.Qtype == dns.TypeA {
		header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: q.Qclass}
		response.Answer = []dns.RR{&dns.A{Hdr: header, A: net.ParseIP(address.(string))}}
	}
	_ = w.WriteMsg(response)
}
