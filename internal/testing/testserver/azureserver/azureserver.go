// Package azureserver runs an Azure Blob Storage server with TLS for tests. The server is Azurite, and the environment variable
// PGREGENT_AZURITE holds the path of its executable, azurite-blob.
package azureserver

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/testserver/certs"
	"github.com/pgregent/pgregent/internal/testing/testserver/process"
)

const (
	container = "backups"
	account   = "test"
	key       = "a key for tests only"
)

// Server is an Azure server owned by a test. It is killed when the test ends.
type Server struct {
	program string
	ca      *certs.Authority
	member  process.Member
	port    string
}

// Start starts a server and waits until it has a container. If Azurite is not installed, the test is skipped, or fails if the
// environment variable PGREGENT_REQUIRE is 1.
func Start(t testing.TB) *Server {
	t.Helper()
	program, err := process.FindExecutable("azurite-blob", "PGREGENT_AZURITE", ".ci/deps all")
	process.SkipIfUnavailable(t, "azureserver", err)
	s := &Server{program: program, ca: certs.New(t)}
	s.ca.IssueHostCert("localhost")
	process.Start(t, "azureserver", s.launch, s.member.Kill)
	return s
}

// URL returns the URL of a repository in the container.
func (s *Server) URL(prefix string) string { return "azure://" + container + "/" + prefix }

// Account returns the options that name the storage account, as for Azure itself.
func (s *Server) Account() map[string]string {
	return map[string]string{"azure-account": account, "azure-key": base64.StdEncoding.EncodeToString([]byte(key))}
}

// Endpoint returns the options with which pgBackRest reaches this server instead of Azure.
func (s *Server) Endpoint() map[string]string {
	return map[string]string{"storage-host": "localhost", "storage-port": s.port, "azure-uri-style": "path", "storage-ca-file": s.ca.File("ca.crt")}
}

func (s *Server) launch(dir string) error {
	addrs, err := process.FreeAddrs(1)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	_, s.port, _ = net.SplitHostPort(addrs[0])
	s.member.Dir = dir
	err = s.member.Launch("env", []string{"AZURITE_ACCOUNTS=" + account + ":" + s.Account()["azure-key"], s.program, "--silent", "--disableTelemetry",
		"--location", dir, "--blobPort", s.port, "--cert", s.ca.File("localhost.crt"), "--key", s.ca.File("localhost.key")})
	if err != nil {
		return err
	}
	return s.member.AwaitReady(100*time.Millisecond, 2*time.Minute, s.createContainer)
}

// createContainer sends the request Create Container, with Shared Key authorization.
func (s *Server) createContainer(ctx context.Context) error {
	path := "/" + account + "/" + container
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, "https://127.0.0.1:"+s.port+path+"?restype=container", http.NoBody)
	if err != nil {
		return err
	}
	const version = "2021-06-08"
	date := time.Now().UTC().Format(http.TimeFormat)
	// The empty lines are the standard headers, which the request lacks.
	signed := "PUT" + strings.Repeat("\n", 12) + "x-ms-date:" + date + "\nx-ms-version:" + version + "\n/" + account + path + "\nrestype:container"
	signature := hmac.New(sha256.New, []byte(key))
	signature.Write([]byte(signed))
	req.Header.Set("X-Ms-Date", date)
	req.Header.Set("X-Ms-Version", version)
	req.Header.Set("Authorization", "SharedKey "+account+":"+base64.StdEncoding.EncodeToString(signature.Sum(nil)))

	pem, err := os.ReadFile(s.ca.File("ca.crt"))
	if err != nil {
		return err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	config.RootCAs.AppendCertsFromPEM(pem)
	resp, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}).Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusCreated && resp.StatusCode != http.StatusConflict {
		return fmt.Errorf("create the container: %s", resp.Status)
	}
	return nil
}
