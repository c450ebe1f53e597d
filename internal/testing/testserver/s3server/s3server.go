// Package s3server runs an S3 server with TLS for tests. The server is SeaweedFS, and the environment variable
// PGREGENT_SEAWEEDFS holds the path of its executable, weed.
package s3server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/testserver/certs"
	"github.com/pgregent/pgregent/internal/testing/testserver/process"
)

// The bucket and the account of the server.
const (
	Bucket    = "backups"
	AccessKey = "test-access-key"
	SecretKey = "test-secret-key"
)

// accounts also admits requests without a signature, which this package sends.
const accounts = `{"identities": [{"name": "anonymous", "actions": ["Admin"]},
	{"name": "test", "actions": ["Admin", "Read", "List", "Tagging", "Write"],
	"credentials": [{"accessKey": "` + AccessKey + `", "secretKey": "` + SecretKey + `"}]}]}`

// Server is an S3 server owned by a test. It is killed when the test ends.
type Server struct {
	t       testing.TB
	program string
	args    []string
	ca      *certs.Authority
	member  process.Member
	s3      string // host:port
}

// Start starts a server and waits until it stores objects. If SeaweedFS is not installed, the test is skipped, or fails if the
// environment variable PGREGENT_REQUIRE is 1.
func Start(t testing.TB) *Server {
	t.Helper()
	program, err := process.FindExecutable("weed", "PGREGENT_SEAWEEDFS", ".ci/deps all")
	process.SkipIfUnavailable(t, "s3server", err)
	s := &Server{t: t, program: program, ca: certs.New(t)}
	s.ca.IssueHostCert("localhost") // pgBackRest 2.45 ignores the IP addresses in a certificate.
	process.Start(t, "s3server", s.create, s.Kill)
	return s
}

func (s *Server) create(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	accountsFile := filepath.Join(dir, "accounts.json")
	if err := os.WriteFile(accountsFile, []byte(accounts), 0o600); err != nil {
		return err
	}
	s.member.Dir = dir
	s.args = []string{"-logtostderr", "server", "-dir=" + dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
		"-master.raftHashicorp", "-master.electionTimeout=500ms", "-master.volumeSizeLimitMB=1024", "-volume.max=100",
		"-volume.minFreeSpace=1MiB", "-volume.preStopSeconds=0", "-filer", "-filer.localSocket=" + filepath.Join(dir, "f"),
		"-s3", "-s3.config=" + accountsFile, "-s3.port.iceberg=0", "-s3.localSocket=" + filepath.Join(dir, "s"),
		"-s3.cert.file=" + s.ca.File("localhost.crt"), "-s3.key.file=" + s.ca.File("localhost.key")}
	services := []string{"s3", "filer", "master", "volume"}
	addrs, err := process.FreeAddrs(2 * len(services))
	if err != nil {
		return err
	}
	for i, service := range services {
		s.args = append(s.args, "-"+service+".port="+portOf(addrs[2*i]), "-"+service+".port.grpc="+portOf(addrs[2*i+1]))
	}
	s.s3 = addrs[0]
	return s.launch()
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}

func (s *Server) launch() error {
	if err := s.member.Launch(s.program, s.args); err != nil {
		return err
	}
	return s.member.AwaitReady(100*time.Millisecond, 2*time.Minute, func(ctx context.Context) error {
		// The first object creates the bucket, and waits for the volume server.
		return s.put(ctx, ".ready", strings.Repeat("x", 1<<20))
	})
}

// URL returns the URL of a repository in the bucket.
func (s *Server) URL(prefix string) string { return "s3://" + Bucket + "/" + prefix }

// Options returns the options with which pgBackRest reaches the server.
func (s *Server) Options() map[string]string {
	return map[string]string{
		"s3-endpoint":     "localhost:" + portOf(s.s3),
		"s3-key":          AccessKey,
		"s3-key-secret":   SecretKey,
		"storage-ca-file": s.ca.File("ca.crt"),
	}
}

// Put creates or replaces an object in the bucket, for example to damage a backup.
func (s *Server) Put(key, content string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	s.must(s.put(ctx, key, content))
}

func (s *Server) put(ctx context.Context, key, content string) error {
	url := "https://" + s.s3 + "/" + Bucket + "/" + key
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, url, strings.NewReader(content))
	if err != nil {
		return err
	}
	pem, err := os.ReadFile(s.ca.File("ca.crt"))
	if err != nil {
		return err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	config.RootCAs.AppendCertsFromPEM(pem)
	client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if body, _ := io.ReadAll(resp.Body); resp.StatusCode >= 300 {
		return fmt.Errorf("PUT %s: %s: %s", url, resp.Status, body)
	}
	return nil
}

// Kill kills the server, so that connections are refused.
func (s *Server) Kill() { s.member.Kill() }

// Restart starts the server again with the same data and ports.
func (s *Server) Restart() {
	s.t.Helper()
	s.must(s.member.Restart(0, s.launch))
}

// Freeze suspends the server, so that requests hang.
func (s *Server) Freeze() {
	s.t.Helper()
	s.must(s.member.Freeze())
}

// Thaw resumes a frozen server.
func (s *Server) Thaw() {
	s.t.Helper()
	s.must(s.member.Thaw())
}

func (s *Server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("s3server: %v", err)
	}
}
