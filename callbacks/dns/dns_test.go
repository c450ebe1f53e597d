package dns

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/internal/agent/callbackrunner"
	"github.com/pgregent/pgregent/internal/testing/testserver/bindserver"
)

// secret is an arbitrary TSIG secret.
const secret = "c2VjcmV0"

// options returns the options of a member with the given address.
func options(b *bindserver.Server, address string) Options {
	return Options{Servers: []string{b.Addr}, Zone: "example.com", Name: "db.example.com", Targets: []string{address},
		Key: bindserver.TSIGKey}
}

func callback(t *testing.T, o Options) *updater {
	t.Helper()
	n, err := newUpdater(o)
	require.NoError(t, err)
	return n
}

func primaryEvent(member string, epoch uint64) callbacks.Event {
	return callbacks.Event{Action: callbacks.OnRoleChange, Role: "primary", Scope: "demo", Member: member, Epoch: epoch}
}

func TestOptions(t *testing.T) {
	good := func() Options {
		return Options{Servers: []string{"10.0.0.53", "ns.example.com:5353", "::1"}, Zone: "example.com",
			Name: "db.example.com", Targets: []string{"10.0.0.1", "2001:db8::1"}, Key: "pgregent:" + secret}
	}
	require.Equal(t, []string{"10.0.0.53:53", "ns.example.com:5353", "[::1]:53"}, callback(t, good()).servers)
	for field, mutate := range map[string]func(*Options){
		"Servers is empty":                   func(o *Options) { o.Servers = nil },
		`Servers has "a:b:c"`:                func(o *Options) { o.Servers = []string{"a:b:c"} },
		"Zone":                               func(o *Options) { o.Zone = "" },
		`Name "db.example.org"`:              func(o *Options) { o.Name = "db.example.org" },
		"Targets is empty":                   func(o *Options) { o.Targets = nil },
		"Targets has 127.0.0.1":              func(o *Options) { o.Targets = []string{"127.0.0.1"} },
		"an SRV record requires a host name": func(o *Options) { o.Port = 5432 },
		`Targets has "pg1"`:                  func(o *Options) { o.Targets = []string{"10.0.0.1", "pg1"} },
		`Targets has "pg1:5432"`:             func(o *Options) { o.Targets = []string{"pg1:5432"} },
		"the same as Name":                   func(o *Options) { o.Targets = []string{"DB.example.com"} },
		"Port 70000":                         func(o *Options) { o.Port = 70000 },
		"TTL 1.5s":                           func(o *Options) { o.TTL = 1500 * time.Millisecond },
		"Key is not name:secret":             func(o *Options) { o.Key = secret },
		"unknown algorithm":                  func(o *Options) { o.Key = "hmac-md5:pgregent:" + secret },
		"not valid base64":                   func(o *Options) { o.Key = "pgregent:" + secret[1:] },
	} {
		o := good()
		mutate(&o)
		_, err := New(o)
		require.ErrorContains(t, err, "dns: ")
		require.ErrorContains(t, err, field)
		require.NotContains(t, err.Error(), secret[1:])
	}
}

func TestReadKey(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	for text, want := range map[string]string{
		"key \"pgregent\" {\n\talgorithm hmac-sha512;\n\tsecret \"" + secret + "\";\n};\n": "hmac-sha512:pgregent:" + secret,
		"pgregent:" + secret + "\n": "pgregent:" + secret,
	} {
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		got, err := ReadKey(file)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}

// The name follows the leader for every record type.
func TestFollowsTheLeader(t *testing.T) {
	b := bindserver.Start(t)
	for epoch, c := range []struct {
		targets []string
		port    int
		kind    string
		want    string
	}{
		{[]string{"10.0.0.1"}, 0, "A", "10.0.0.1"},
		{[]string{"10.0.0.2"}, 0, "A", "10.0.0.2"},
		{[]string{"2001:db8::3"}, 0, "AAAA", "2001:db8::3"},
		{[]string{"10.0.0.4", "2001:db8::4"}, 0, "A", "10.0.0.4"},
		{[]string{"pg5.example.com"}, 0, "CNAME", "pg5.example.com."},
		{[]string{"10.0.0.6"}, 0, "A", "10.0.0.6"},
		{[]string{"pg7.example.com"}, 5432, "SRV", "0 0 5432 pg7.example.com."},
	} {
		o := options(b, "")
		o.Targets, o.Port, o.TCP = c.targets, c.port, epoch%2 == 1
		made, err := New(o)
		require.NoError(t, err)
		require.ErrorContains(t, made.Options().CheckRoute(t.Context(), callbacks.Primary{}), "instead of")
		r := callbackrunner.New([]callbacks.Callback{made}, nil)
		r.Notify(primaryEvent("pg1", uint64(epoch+1)))
		took := b.AwaitRecords("db.example.com", c.kind, c.want, 5*time.Second)
		t.Logf("%s: correct after %v", c.want, took)
		require.NoError(t, made.Options().CheckRoute(t.Context(), callbacks.Primary{}))
		r.Close(5 * time.Second)
		require.Empty(t, r.Problems())
	}
	require.Contains(t, b.Query("_pgregent.db.example.com", "TXT"), "scope=demo epoch=7 member=pg1 since=")
}

// A server that was down during the failover is updated soon after it recovers.
func TestServerComesBack(t *testing.T) {
	b := bindserver.Start(t)
	require.NoError(t, callback(t, options(b, "10.0.0.1")).Apply(t.Context(), primaryEvent("pg1", 1)))
	b.Kill()
	n, tries := callback(t, options(b, "10.0.0.2")), make(chan error, 100)
	require.ErrorContains(t, n.checkRoute(t.Context(), callbacks.Primary{}), "no DNS server is listening")
	r := callbackrunner.New([]callbacks.Callback{callbacks.With(callbacks.Func(
		func(ctx context.Context, e callbacks.Event) error {
			err := n.Apply(ctx, e)
			tries <- err
			return err
		}), new(updater).Options())}, nil)
	defer r.Close(time.Second)
	r.Notify(primaryEvent("pg2", 2))
	for range 6 {
		require.ErrorContains(t, <-tries, "no DNS server is listening")
	}
	b.Launch()
	took := b.AwaitRecords("db.example.com", "A", "10.0.0.2", 30*time.Second)
	t.Logf("correct %v after BIND started", took)
	for err := range tries {
		if err == nil {
			break
		}
	}
}

// A delayed update from the old leader that arrives after the new leader's update is rejected.
func TestLateUpdateIsRejected(t *testing.T) {
	b := bindserver.Start(t)
	require.NoError(t, callback(t, options(b, "10.0.0.1")).Apply(t.Context(), primaryEvent("pg1", 1)))
	for _, c := range []struct {
		zone  string
		epoch uint64 // of the old leader
		newer bool   // there is another leader when the update arrives
		code  int
		want  string
	}{
		{"as it was", 2, false, dns.RcodeSuccess, "10.0.0.2"},
		{"as it was", 3, true, dns.RcodeNXRrset, "10.0.0.3"},
		{"new", 5, false, dns.RcodeSuccess, "10.0.0.2"},
		{"new", 6, true, dns.RcodeYXRrset, "10.0.0.3"},
	} {
		if c.zone == "new" {
			b.ReplaceRecords("_pgregent.db.example.com. TXT")
		}
		proxy := holdUpdates(t, b.Addr)
		o := options(b, "10.0.0.2")
		o.Servers = []string{proxy.address}
		old := callback(t, o)
		require.ErrorContains(t, old.Apply(t.Context(), primaryEvent("pg2", c.epoch)), "no response over UDP within 1s")
		if c.newer {
			require.NoError(t, callback(t, options(b, "10.0.0.3")).Apply(t.Context(), primaryEvent("pg3", c.epoch+1)))
		}
		require.Equal(t, c.code, proxy.release())
		require.Equal(t, c.want, b.Query("db.example.com", "A"))
		if c.newer {
			old.servers = []string{b.Addr}
			require.ErrorContains(t, old.Apply(t.Context(), primaryEvent("pg2", c.epoch)), "db.example.com. is claimed by pg3 with epoch")
			require.Equal(t, c.want, b.Query("db.example.com", "A"))
		}
	}
}

// delayingProxy forwards DNS queries and holds back updates.
type delayingProxy struct {
	t       *testing.T
	address string
	server  string
	held    chan []byte
}

func holdUpdates(t *testing.T, server string) *delayingProxy {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	l := &delayingProxy{t: t, address: conn.LocalAddr().String(), server: server, held: make(chan []byte, 8)}
	go func() {
		for {
			packet := make([]byte, 4096)
			size, from, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			if packet = packet[:size]; int(packet[2]>>3)&0xF == dns.OpcodeUpdate {
				l.held <- packet
				continue
			}
			if response := l.forward(packet); response != nil {
				_, _ = conn.WriteTo(response, from)
			}
		}
	}()
	return l
}

// forward sends a packet to the server and returns the response.
func (l *delayingProxy) forward(packet []byte) []byte {
	conn, err := net.Dial("udp", l.server)
	if err != nil {
		return nil
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
	response := make([]byte, 4096)
	if _, err := conn.Write(packet); err != nil {
		return nil
	}
	size, err := conn.Read(response)
	if err != nil {
		return nil
	}
	return response[:size]
}

// release forwards the oldest held update and returns the server's response code.
func (l *delayingProxy) release() int {
	l.t.Helper()
	response := l.forward(<-l.held)
	require.NotNil(l.t, response)
	return int(response[3] & 0xF)
}

// When two leaders update concurrently, the newer one wins regardless of timing.
func TestConcurrentLeaders(t *testing.T) {
	b := bindserver.Start(t)
	for epoch := uint64(1); epoch < 60; epoch += 2 {
		done := make(chan error)
		go func() { done <- callback(t, options(b, "10.0.0.1")).Apply(t.Context(), primaryEvent("pg1", epoch)) }()
		require.NoError(t, callback(t, options(b, "10.0.0.2")).Apply(t.Context(), primaryEvent("pg2", epoch+1)))
		<-done // its result does not matter
		require.Equal(t, "10.0.0.2", b.Query("db.example.com", "A"))
	}
}

// A claim that is not older is replaced only after enough lease renewals prove that it predates an epoch reset.
func TestEpochReset(t *testing.T) {
	b := bindserver.Start(t)
	require.NoError(t, callback(t, options(b, "10.0.0.1")).Apply(t.Context(), primaryEvent("pg1", 9)))
	n, e := callback(t, options(b, "10.0.0.2")), primaryEvent("pg2", 1)
	for renewed := range 4 {
		if renewed > 0 {
			require.ErrorContains(t, n.Apply(t.Context(), e), "it takes over the name after a few lease renewals")
			require.Equal(t, "10.0.0.1", b.Query("db.example.com", "A"))
		}
		e.Until = time.Now().Add(time.Duration(renewed+1) * time.Minute)
	}
	require.NoError(t, n.Apply(t.Context(), e))
	require.Equal(t, "10.0.0.2", b.Query("db.example.com", "A"))

	other := primaryEvent("pg1", 99)
	other.Scope = "other"
	n = callback(t, options(b, "10.0.0.3"))
	require.ErrorContains(t, n.Apply(t.Context(), other), "belongs to the cluster demo")
	b.ReplaceRecords(`_pgregent.db.example.com. 5 TXT "ours"`)
	require.ErrorContains(t, n.Apply(t.Context(), other), `was not written by pgregent: "ours"`)
}

// A manual change is reverted at the next check. Correct records are not rewritten.
func TestManualChangeIsReverted(t *testing.T) {
	b := bindserver.Start(t)
	n, e := callback(t, options(b, "10.0.0.1")), primaryEvent("pg1", 1)
	require.NoError(t, n.Apply(t.Context(), e))
	serial := b.Query("example.com", "SOA")
	n.cachedUntil = time.Time{}
	require.NoError(t, n.Apply(t.Context(), e))
	require.NoError(t, callback(t, options(b, "10.0.0.1")).Apply(t.Context(), e), "a restarted agent")
	require.Equal(t, serial, b.Query("example.com", "SOA"), "the zone must not change")

	b.ReplaceRecords("db.example.com. 5 A 10.0.0.66")
	require.NoError(t, n.Apply(t.Context(), e))
	require.Equal(t, "10.0.0.66", b.Query("db.example.com", "A"), "the last result is still cached")
	n.cachedUntil = time.Now()
	require.NoError(t, n.Apply(t.Context(), e))
	require.Equal(t, "10.0.0.1", b.Query("db.example.com", "A"))

	e.Role, e.Epoch = "replica", 0
	require.NoError(t, n.Apply(t.Context(), e))
	require.Equal(t, "10.0.0.1", b.Query("db.example.com", "A"), "a former leader leaves the name unchanged")
}

// Every refusal includes a remedy.
func TestRefused(t *testing.T) {
	b := bindserver.Start(t)
	unresponsive, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = unresponsive.Close() }()
	_, secretOf, _ := strings.Cut(bindserver.TSIGKey, ":")
	misbehaving := dns.Server{TsigSecret: map[string]string{"pgregent.": secretOf}, Handler: dns.HandlerFunc(
		func(w dns.ResponseWriter, m *dns.Msg) {
			r := new(dns.Msg).SetReply(m)
			switch m.Question[0].Name {
			case "_pgregent.powerdns.example.com.":
				r.Rcode = dns.RcodeNotAuth
			case "_pgregent.resolver.example.com.":
				r.SetTsig("pgregent.", dns.HmacSHA256, 300, time.Now().Unix())
			}
			_ = w.WriteMsg(r)
		})}
	misbehaving.PacketConn, err = net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	go func() { _ = misbehaving.ActivateAndServe() }()
	defer func() { _ = misbehaving.Shutdown() }()

	for _, c := range []struct {
		name   string
		mutate func(*Options)
		ahead  time.Duration
		want   string
	}{
		{"key", func(o *Options) { o.Key = strings.Replace(bindserver.TSIGKey, "pgregent", "other", 1) }, 0,
			"BADKEY: the server has no key other"},
		{"algorithm", func(o *Options) { o.Key = "hmac-sha512:" + bindserver.TSIGKey }, 0, "BADKEY"},
		{"secret", func(o *Options) { o.Key = "pgregent:c2VjcmV0" }, 0, "BADSIG: the server has a different secret"},
		{"clock ahead", func(*Options) {}, time.Hour, "BADTIME: the server's clock is 1h0m0s behind"},
		{"clock behind", func(*Options) {}, -time.Hour, "BADTIME: the server's clock is 1h0m0s ahead"},
		{"zone", func(o *Options) { o.Zone, o.Name = "example.org", "db.example.org" }, 0, "REFUSED: it does not have the zone example.org."},
		{"policy", func(o *Options) { o.Name = "www.example.com" }, 0, "REFUSED: allow the key pgregent to update www.example.com."},
		{"conflicting records", func(o *Options) { o.Name, o.Targets = "mail.db.example.com", []string{"pg1.example.com"} }, 0, "delete the conflicting records"},
		{"not listening", func(o *Options) { o.Servers = []string{"127.0.0.1:1"} }, 0, "no DNS server is listening (UDP)"},
		{"not listening over TCP", func(o *Options) { o.Servers, o.TCP = []string{"127.0.0.1:1"}, true }, 0, "no DNS server is listening (TCP)"},
		{"timeout", func(o *Options) { o.Servers = []string{unresponsive.LocalAddr().String()} }, 0, "no response over UDP within 1s"},
		{"unsigned", func(o *Options) { o.Servers = []string{misbehaving.PacketConn.LocalAddr().String()} }, 0, "is not signed with the key pgregent"},
		{"signature", func(o *Options) {
			o.Servers, o.Name = []string{misbehaving.PacketConn.LocalAddr().String()}, "powerdns.example.com"
		}, 0, "NOTAUTH: it rejected the signature"},
		{"resolver", func(o *Options) {
			o.Servers, o.Name = []string{misbehaving.PacketConn.LocalAddr().String()}, "resolver.example.com"
		}, 0, "is not authoritative for the zone example.com."},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := options(b, "10.0.0.1")
			c.mutate(&o)
			n := callback(t, o)
			n.now = func() time.Time { return time.Now().Add(c.ahead) }
			require.ErrorContains(t, n.Apply(t.Context(), primaryEvent("pg1", 1)), c.want)
		})
	}

	t.Run("a refused request is not repeated", func(t *testing.T) {
		o := options(b, "10.0.0.1")
		o.Key = strings.Replace(bindserver.TSIGKey, "pgregent", "other", 1)
		n := callback(t, o)
		require.ErrorContains(t, n.Apply(t.Context(), primaryEvent("pg1", 1)), "BADKEY")
		n.tsigKey.name = "pgregent."
		require.ErrorContains(t, n.Apply(t.Context(), primaryEvent("pg1", 1)), "BADKEY")
		require.NoError(t, n.Apply(t.Context(), primaryEvent("pg1", 2)), "a new event bypasses the cache")
	})
	t.Run("falls back to the next server", func(t *testing.T) {
		o := options(b, "10.0.0.1")
		o.Servers = append([]string{"127.0.0.1:1", unresponsive.LocalAddr().String()}, o.Servers...)
		require.NoError(t, callback(t, o).Apply(t.Context(), primaryEvent("pg1", 3)))
		require.Equal(t, "10.0.0.1", b.Query("db.example.com", "A"))
		ended, end := context.WithCancel(t.Context())
		end()
		require.ErrorIs(t, callback(t, o).Apply(ended, primaryEvent("pg1", 3)), context.Canceled)
	})
	t.Run("response too long for UDP", func(t *testing.T) {
		long := strings.Repeat("x", 250)
		b.ReplaceRecords(fmt.Sprintf(`_pgregent.db.example.com. 5 TXT %q %q "yz"`, long, long))
		require.ErrorContains(t, callback(t, options(b, "10.0.0.1")).Apply(t.Context(), primaryEvent("pg1", 4)), "yz")
	})
}
