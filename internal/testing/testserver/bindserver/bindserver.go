// Package bindserver runs BIND 9 for tests. It serves the zone example.com, in which TSIGKey may update db.example.com
// and its subdomains. The environment variable PGREGENT_NAMED holds the path of the executable.
package bindserver

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/testing/testserver/process"
)

const (
	tsigSecret = "bm9ib2R5IGtub3dzIHRoaXMga2V5IGJ1dCB0ZXN0cy4="
	// TSIGKey is the TSIG key that may update the zone, in the format of dns.Options.Key.
	TSIGKey = "pgregent:" + tsigSecret

	zoneFile = `$TTL 300
@ IN SOA ns admin 1 3600 600 86400 3600
@ IN NS ns
ns IN A 127.0.0.1
mail.db IN MX 10 ns
`
	configTemplate = `options {
	directory "%[1]s"; managed-keys-directory "%[1]s"; pid-file none; session-keyfile none; lock-file none;
	listen-on port %[2]s { 127.0.0.1; }; listen-on-v6 { none; };
	recursion no; dnssec-validation no; notify no;
};
controls { };
key "pgregent" { algorithm hmac-sha256; secret "%[3]s"; };
zone "example.com" { type primary; file "example.com"; update-policy { grant pgregent subdomain db.example.com; }; };
`
)

// Server is a BIND process owned by a test.
type Server struct {
	Addr string // host:port

	t   testing.TB
	dir string
	cmd *exec.Cmd // nil while not running
}

// Start starts a server and stops it when the test finishes. If BIND is not installed, the test is skipped, or fails if
// the environment variable PGREGENT_REQUIRE is 1.
func Start(t testing.TB) *Server {
	t.Helper()
	var missing error
	if os.Getenv("PGREGENT_NAMED") == "" {
		missing = errors.New("BIND 9 is not installed: run make deps or set PGREGENT_NAMED")
	}
	process.SkipIfUnavailable(t, "bindserver", missing)
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Addr: free.Addr().String(), t: t, dir: t.TempDir()}
	_ = free.Close()
	_, port, _ := net.SplitHostPort(s.Addr)
	for file, text := range map[string]string{"named.conf": fmt.Sprintf(configTemplate, s.dir, port, tsigSecret),
		"example.com": zoneFile} {
		if err := os.WriteFile(filepath.Join(s.dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(s.Kill)
	s.Launch()
	s.AwaitRecords("ns.example.com", "A", "127.0.0.1", time.Minute)
	return s
}

// Launch starts or restarts the server without waiting for it to respond.
func (s *Server) Launch() {
	s.t.Helper()
	log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	s.cmd = exec.Command(os.Getenv("PGREGENT_NAMED"), "-g", "-n", "1", "-c", filepath.Join(s.dir, "named.conf"))
	s.cmd.Stderr = log
	s.cmd.SysProcAttr = osproc.Attr{DieWithParent: true}.SysProcAttr()
	if err := s.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
}

// Kill kills the server and waits for it to exit.
func (s *Server) Kill() {
	if s.cmd == nil {
		return
	}
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	s.cmd = nil
	if s.t.Failed() {
		text, _ := os.ReadFile(filepath.Join(s.dir, "log"))
		s.t.Logf("BIND's log:\n%s", text)
	}
}

// Query queries the server and returns the sorted records, such as "10.0.0.1" for the kind A, or "" if there are none.
func (s *Server) Query(name, kind string) string {
	r, err := dns.Exchange(new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.StringToType[kind]), s.Addr)
	if err != nil {
		return ""
	}
	all := make([]string, 0, len(r.Answer))
	for _, rr := range r.Answer {
		all = append(all, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// AwaitRecords waits until Query returns want, and returns the elapsed time. It fails the test after timeout.
func (s *Server) AwaitRecords(name, kind, want string, timeout time.Duration) time.Duration {
	s.t.Helper()
	began := time.Now()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for s.Query(name, kind) != want {
		if time.Since(began) > timeout {
			s.t.Fatalf("%s %s is %q after %v, want %q", name, kind, s.Query(name, kind), timeout, want)
		}
		<-tick.C
	}
	return time.Since(began)
}

// ReplaceRecords replaces the records of one name and type, as an administrator would. A record without data deletes
// them.
func (s *Server) ReplaceRecords(record string) {
	s.t.Helper()
	rr, err := dns.NewRR(record)
	if err != nil {
		s.t.Fatal(err)
	}
	m := new(dns.Msg).SetUpdate("example.com.")
	m.RemoveRRset([]dns.RR{rr})
	if dns.Field(rr, 1) != "" {
		m.Insert([]dns.RR{rr})
	}
	m.SetTsig("pgregent.", dns.HmacSHA256, 300, time.Now().Unix())
	c := dns.Client{TsigSecret: map[string]string{"pgregent.": tsigSecret}}
	if r, _, err := c.Exchange(m, s.Addr); err != nil || r.Rcode != dns.RcodeSuccess {
		s.t.Fatalf("%s: %v %v", record, err, r)
	}
}
