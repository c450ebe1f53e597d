// Package kubernetesserver runs real Kubernetes API servers for tests, backed by their own etcd. They use free ports
// and a temporary directory, and are stopped when the test finishes.
//
//	cluster := kubernetesserver.Start(t, 1)
//	cluster.Namespace("demo")
//	store, err := kubernetes.Open(ctx, kubernetes.Config{Addresses: cluster.URLs(), CACert: cluster.CACert(),
//		Token: kubernetesserver.Member, Prefix: "/demo/orders"})
//
// There are no nodes or controllers, so Pods are never run. The package requires Linux. .ci/kubernetes.sh provides the
// server.
package kubernetesserver

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/testserver/certs"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/internal/testing/testserver/process"
)

// The bearer tokens that the servers accept.
const (
	AdminToken  = "admin-of-the-test"  // has all permissions
	MemberToken = "member-of-the-test" // has the permissions granted by CreateNamespace
)

// Cluster is a set of running API servers, identified by index. It also has the methods Kill, Freeze and Thaw.
type Cluster struct {
	process.Cluster
	binary string
	etcd   *etcdserver.Cluster
	certs  *certs.Authority
	client *http.Client
}

// Start starts the given number of API servers and waits until they are ready. If kube-apiserver (see Binary) or etcd
// is not installed, the test is skipped, or fails if the environment variable PGREGENT_REQUIRE is 1.
func Start(t testing.TB, servers int) *Cluster {
	t.Helper()
	binary, err := Binary()
	process.SkipIfUnavailable(t, "kubernetesserver", err)
	c := &Cluster{binary: binary, etcd: etcdserver.Start(t, 1), certs: certs.New(t)}
	c.certs.IssueServerCert("server")
	c.certs.IssueClientCert("accounts")
	pool := x509.NewCertPool()
	pem, err := os.ReadFile(c.CACert())
	if err != nil || !pool.AppendCertsFromPEM(pem) {
		t.Fatalf("kubernetesserver: certificate authority: %v", err)
	}
	c.client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true,
		TLSClientConfig: &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}}}
	c.Cluster.Start(t, process.ServerSpec{Name: "kubernetesserver", PortCount: 1, Command: c.command,
		CheckReady: c.checkReady}, servers)
	return c
}

// URLs returns the URLs of all servers, running or not, by index.
func (c *Cluster) URLs() []string {
	var urls []string
	for i := range c.Members {
		urls = append(urls, "https://"+c.Addr(i))
	}
	return urls
}

// Addr returns the host:port of a server.
func (c *Cluster) Addr(i int) string { return c.Members[i].Addrs[0] }

// CACert returns the path of the CA certificate for the servers.
func (c *Cluster) CACert() string { return c.certs.File("ca.crt") }

// Etcd returns the servers' etcd cluster.
func (c *Cluster) Etcd() *etcdserver.Cluster { return c.etcd }

// Restart stops a server with SIGTERM, or SIGKILL after a second, starts it again and waits until it is ready.
func (c *Cluster) Restart(i int) { c.RestartWithin(time.Second, i) }

// command returns the command line of a server.
func (c *Cluster) command(m *process.Member) (program string, args []string, err error) {
	host, port, _ := strings.Cut(m.Addrs[0], ":")
	tokens := filepath.Join(m.Dir, "tokens.csv")
	return c.binary, []string{
		"--etcd-servers=" + strings.Join(c.etcd.URLs(), ","), "--bind-address=" + host, "--secure-port=" + port,
		"--advertise-address=" + host, "--endpoint-reconciler-type=none",
		"--tls-cert-file=" + c.certs.File("server.crt"), "--tls-private-key-file=" + c.certs.File("server.key"),
		"--service-account-issuer=https://kubernetes.test",
		"--service-account-signing-key-file=" + c.certs.File("accounts.key"),
		"--service-account-key-file=" + c.certs.File("accounts.crt"),
		"--service-cluster-ip-range=10.0.0.0/24", "--disable-admission-plugins=ServiceAccount",
		"--authorization-mode=RBAC", "--token-auth-file=" + tokens, "--profiling=false",
	}, os.WriteFile(tokens, []byte(AdminToken+",admin,1,system:masters\n"+MemberToken+",member,2\n"), 0o600)
}

// checkReady queries a server's readiness endpoint.
func (c *Cluster) checkReady(ctx context.Context, m *process.Member) error {
	return c.requestJSON(ctx, http.MethodGet, "https://"+m.Addrs[0]+"/readyz", nil, nil)
}

// MustRequest sends a request as AdminToken to the first server, and fails the test on an error. path is relative to
// /api/v1/ unless it begins with '/'. body is sent as JSON, and the response is decoded into into unless it is nil.
func (c *Cluster) MustRequest(method, path string, body, into any) {
	c.T.Helper()
	if err := c.Request(method, path, body, into); err != nil {
		c.T.Fatal(err)
	}
}

// Request is like MustRequest but returns the error.
func (c *Cluster) Request(method, path string, body, into any) error {
	if !strings.HasPrefix(path, "/") {
		path = "/api/v1/" + path
	}
	ctx, cancel := context.WithTimeout(context.Background(),
		process.ReadyTimeout) // the test's context is canceled before cleanup
	defer cancel()
	return c.requestJSON(ctx, method, c.URLs()[0]+path, body, into)
}

// GetText sends a GET request as AdminToken to a server and returns the response body.
func (c *Cluster) GetText(i int, path string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(),
		process.ReadyTimeout) // the test's context is canceled before cleanup
	defer cancel()
	response, err := c.send(ctx, http.MethodGet, c.URLs()[i]+path, nil)
	return string(response), err
}

func (c *Cluster) requestJSON(ctx context.Context, method, url string, body, into any) error {
	response, err := c.send(ctx, method, url, body)
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(response, into)
}

func (c *Cluster) send(ctx context.Context, method, url string, body any) ([]byte, error) {
	text, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+AdminToken)
	req.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := c.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	response, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= 300 {
		err = fmt.Errorf("%s %s returned %d: %s", method, url, resp.StatusCode, response)
	}
	return response, err
}

// CreateNamespace creates a namespace if necessary, and grants MemberToken exactly the permissions that Patroni's
// documentation gives its Pods.
func (c *Cluster) CreateNamespace(name string) {
	c.T.Helper()
	meta := func(name string) map[string]any { return map[string]any{"name": name} }
	if err := c.Request(http.MethodGet, "namespaces/"+name, nil, nil); err != nil {
		c.MustRequest(http.MethodPost, "namespaces", map[string]any{"metadata": meta(name)}, nil)
	}
	rule := func(verbs string, resources ...string) map[string]any {
		return map[string]any{"apiGroups": []string{""}, "resources": resources, "verbs": strings.Fields(verbs)}
	}
	const rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/"
	c.MustRequest(http.MethodPost, rbac+name+"/roles", map[string]any{"metadata": meta("member"), "rules": []any{
		rule("create get list patch update watch delete deletecollection", "configmaps", "endpoints"),
		rule("get list patch update watch", "pods"), rule("create", "services"),
	}}, nil)
	c.MustRequest(http.MethodPost, rbac+name+"/rolebindings", map[string]any{"metadata": meta("member"),
		"subjects": []any{map[string]any{"kind": "User", "name": "member", "apiGroup": "rbac.authorization.k8s.io"}},
		"roleRef":  map[string]any{"kind": "Role", "name": "member", "apiGroup": "rbac.authorization.k8s.io"}}, nil)
}

// Binary returns the path of the API server: PGREGENT_KUBERNETES, the one that .ci/kubernetes.sh cached, or
// kube-apiserver in PATH, in that order.
func Binary() (string, error) {
	return process.FindExecutable("kube-apiserver", "PGREGENT_KUBERNETES", ".ci/kubernetes.sh")
}
