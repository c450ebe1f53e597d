package stacks

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"text/template"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/testserver/certs"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// stepTimeout limits every command and every wait. It is generous, because speed is not under test.
const stepTimeout = 2 * time.Minute

// Credentials that the configuration templates use.
const (
	apiUser     = "admin"
	apiPassword = "api-secret"
	replicator  = "replicator"
)

// cluster is three members on one machine. The rig provides the DCS, the ports and the processes; each stack writes its
// own configuration files. The members share the socket directory, the TLS files and the backup repository.
type cluster struct {
	*rig.Cluster
	ca        *certs.Authority
	superuser string                 // named after the operating system user, as peer authentication requires
	env       map[*rig.Node][]string // added to the environment of the member and of commands on its machine

	client         *http.Client
	scheme         string // of the REST API
	hasAPIPassword bool
}

func newCluster(t *testing.T, o rig.Options) *cluster {
	o.PGVersion, o.Nodes = "15", 3
	account, err := user.Current()
	require.NoError(t, err)
	c := &cluster{Cluster: rig.New(t, o), ca: certs.New(t), superuser: account.Username, scheme: "http",
		env: map[*rig.Node][]string{}}
	c.issueCertificates()
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM(c.readFile(c.ca.File("ca.crt"))))
	c.client = &http.Client{Timeout: stepTimeout,
		Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}}
	for _, d := range c.Nodes {
		c.install(d)
	}
	return c
}

// install prepares the machine of a member: pgregent under Patroni's names, and pgBackRest with the member's paths.
func (c *cluster) install(d *rig.Node) {
	backRest, err := exec.LookPath("pgbackrest")
	require.NoError(c.T, err)
	c.render(d, c.program(d, "pgbackrest"), "#!/bin/sh\nexec "+backRest+` --config={{.Home}}/pgbackrest.conf "$@"`)
	c.render(d, c.home(d, "pgbackrest.conf"), `[global]
repo1-path={{.Root}}/repo
repo1-retention-full=9
lock-path={{.Home}}
log-path={{.Home}}
spool-path={{.Home}}
compress-type=lz4
start-fast=y
[db]
pg1-path={{.DataDir}}
pg1-socket-path={{.Root}}
pg1-port={{.PGPort}}
pg1-user={{.Superuser}}
`)
	for _, name := range []string{"patroni", "patronictl"} {
		require.NoError(c.T, os.Symlink(rig.ProgramPath("pgregent"), c.program(d, name)))
	}
	c.env[d] = []string{"PATH=" + c.home(d, "bin") + ":" + c.PGBinDir + ":" + os.Getenv("PATH"), "PATRONI_DEFAULTS=true"}
	d.Command = []string{c.program(d, "patroni")}
	d.ModifyCmd = func(cmd *exec.Cmd) { cmd.Dir, cmd.Env = c.home(d), append(cmd.Environ(), c.env[d]...) }
}

// home returns a path among the files of a member's machine.
func (c *cluster) home(d *rig.Node, names ...string) string {
	return filepath.Join(c.RootDir, d.Name+".home", filepath.Join(names...))
}

func (c *cluster) program(d *rig.Node, name string) string { return c.home(d, "bin", name) }

// expand executes a template for a member.
func (c *cluster) expand(d *rig.Node, text string) string {
	c.T.Helper()
	var out strings.Builder
	err := template.Must(template.New("").Option("missingkey=error").Parse(text)).Execute(&out, map[string]any{
		"Scope": c.Scope, "Name": d.Name, "PGPort": d.PGPort, "APIPort": d.APIPort, "DataDir": d.DataDir,
		"Config": d.ConfigFile, "Home": c.home(d), "Root": c.RootDir, "PGBin": c.PGBinDir, "TLS": c.ca.File(""),
		"DCS": c.Store.Addrs(0)[0], "Superuser": c.superuser, "Replicator": replicator,
		"APIUser": apiUser, "APIPassword": apiPassword, "RestorePoint": restorePoint,
		"PodIP": "10.0.0." + strings.TrimPrefix(d.Name, "pg"), // Endpoints reject loopback addresses
	})
	require.NoError(c.T, err)
	return out.String()
}

// render writes a template to a file, which is executable if it is a script.
func (c *cluster) render(d *rig.Node, path, text string) {
	c.T.Helper()
	mode := os.FileMode(0o600)
	if strings.HasPrefix(text, "#!") {
		mode = 0o700
	}
	require.NoError(c.T, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(c.T, os.WriteFile(path, []byte(c.expand(d, text)), mode))
}

func (c *cluster) readFile(path string) []byte {
	c.T.Helper()
	content, err := os.ReadFile(path)
	require.NoError(c.T, err)
	return content
}

// tryShell runs a script template on the machine of a member.
func (c *cluster) tryShell(d *rig.Node, script string) (stdout, stderr string, err error) {
	ctx, cancel := context.WithTimeout(c.T.Context(), stepTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euc", c.expand(d, script))
	d.ModifyCmd(cmd)
	cmd.Env = append(cmd.Env, "PGHOST="+c.RootDir, fmt.Sprint("PGPORT=", d.PGPort), "PGDATABASE=postgres",
		"PGDATA="+d.DataDir)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &errOut, time.Second
	err = cmd.Run()
	return strings.TrimSpace(out.String()), errOut.String(), err
}

// shell is like tryShell, but fails the test if the script fails. It returns the standard output.
func (c *cluster) shell(d *rig.Node, script string) string {
	c.T.Helper()
	stdout, stderr, err := c.tryShell(d, script)
	require.NoError(c.T, err, "%s on %s: %s\n%s", script, d.Name, stdout, stderr)
	return stdout
}

// await polls a condition. The interval is long because many conditions start a process.
func (c *cluster) await(what string, ok func() bool) {
	c.T.Helper()
	rig.Eventually(c.T, stepTimeout, what, func() bool {
		if ok() {
			return true
		}
		rig.Sleep(c.T.Context(), 200*time.Millisecond)
		return false
	})
}

// awaitShell repeats a script until it succeeds.
func (c *cluster) awaitShell(d *rig.Node, script string) {
	c.T.Helper()
	c.await(script+" succeeds on "+d.Name, func() bool {
		_, _, err := c.tryShell(d, script)
		return err == nil
	})
}

// trySQL runs a statement as the superuser, and returns the first value of its result, if any.
func (c *cluster) trySQL(d *rig.Node, statement string) (string, error) {
	ctx, cancel := context.WithTimeout(c.T.Context(), stepTimeout)
	defer cancel()
	conn, err := pgconn.Connect(ctx, fmt.Sprintf("host=%s port=%d user=%s dbname=postgres", c.RootDir, d.PGPort, c.superuser))
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close(ctx) }()
	result := conn.ExecParams(ctx, statement, nil, nil, nil, nil).Read()
	if len(result.Rows) == 0 {
		return "", result.Err
	}
	return string(result.Rows[0][0]), result.Err
}

func (c *cluster) sql(d *rig.Node, statement string) string {
	c.T.Helper()
	value, err := c.trySQL(d, statement)
	require.NoError(c.T, err, "%s on %s", statement, d.Name)
	return value
}

func (c *cluster) awaitValue(d *rig.Node, query, want string) {
	c.T.Helper()
	c.await(fmt.Sprintf("%s returns %s on %s", query, want, d.Name), func() bool {
		got, _ := c.trySQL(d, query)
		return got == want
	})
}

func (c *cluster) awaitOnAll(query, want string) {
	c.T.Helper()
	for _, d := range c.Nodes {
		c.awaitValue(d, query, want)
	}
}

// awaitArchived waits until the archive has all WAL that the leader has written.
func (c *cluster) awaitArchived(leader *rig.Node) {
	c.T.Helper()
	segment := c.sql(leader, "SELECT pg_walfile_name(pg_switch_wal())")
	c.awaitValue(leader, "SELECT last_archived_wal >= '"+segment+"' FROM pg_stat_archiver", "t")
}

// request calls the REST API of a member. code is 0 if there is no response.
func (c *cluster) request(d *rig.Node, method, path, body string) (code int, response []byte) {
	url := fmt.Sprintf("%s://%s:%d%s", c.scheme, d.Host, d.APIPort, path)
	req, err := http.NewRequestWithContext(c.T.Context(), method, url, strings.NewReader(body))
	require.NoError(c.T, err)
	if method != http.MethodGet && c.hasAPIPassword {
		req.SetBasicAuth(apiUser, apiPassword)
	}
	res, err := c.client.Do(req)
	if err != nil {
		return 0, []byte(err.Error())
	}
	defer func() { _ = res.Body.Close() }()
	response, _ = io.ReadAll(res.Body)
	return res.StatusCode, response
}

// mustRequest is like request, but fails the test unless the status is 200.
func (c *cluster) mustRequest(d *rig.Node, method, path, body string) []byte {
	c.T.Helper()
	code, response := c.request(d, method, path, body)
	require.Equal(c.T, http.StatusOK, code, "%s %s on %s: %s", method, path, d.Name, response)
	return response
}

// awaitOK waits until a health check of a member succeeds.
func (c *cluster) awaitOK(d *rig.Node, path string) {
	c.T.Helper()
	c.await(path+" succeeds on "+d.Name, func() bool {
		require.True(c.T, d.Running(), "the agent of %s has exited", d.Name)
		code, _ := c.request(d, http.MethodGet, path, "")
		return code == http.StatusOK
	})
}

// memberStatus is the response to GET /patroni, or an element of that to GET /cluster.
type memberStatus struct {
	Name, Role, State string
	Timeline          int
	Lag               any    // a number, or "unknown"
	ReplicationState  string `json:"replication_state"`
	PendingRestart    bool   `json:"pending_restart"`
}

// status returns the zero value if the member does not respond.
func (c *cluster) status(d *rig.Node) (s memberStatus) {
	_, response := c.request(d, http.MethodGet, "/patroni", "")
	_ = json.Unmarshal(response, &s)
	return s
}

// members returns the cluster as a member sees it, by name.
func (c *cluster) members(d *rig.Node) map[string]memberStatus {
	var list struct{ Members []memberStatus }
	_, response := c.request(d, http.MethodGet, "/cluster", "")
	_ = json.Unmarshal(response, &list)
	byName := map[string]memberStatus{}
	for _, m := range list.Members {
		byName[m.Name] = m
	}
	return byName
}

// awaitReplication waits until all replicas stream on the leader's timeline and have caught up, and returns the leader.
func (c *cluster) awaitReplication() (leader *rig.Node) {
	c.T.Helper()
	c.await("all replicas have caught up with a leader", func() bool {
		for _, leader = range c.Nodes {
			if code, _ := c.request(leader, http.MethodGet, "/primary", ""); code == http.StatusOK {
				return c.allFollow(leader)
			}
		}
		return false
	})
	return leader
}

func (c *cluster) allFollow(leader *rig.Node) bool {
	members := c.members(leader)
	for _, d := range c.OtherNodes(leader) {
		m := members[d.Name]
		published := m.State == "streaming" && m.Timeline == members[leader.Name].Timeline && m.Lag == 0.0
		if !published || c.status(d).ReplicationState != "streaming" {
			return false
		}
	}
	return true
}

// issueCertificates writes or replaces the certificates of the servers and of the replication user.
func (c *cluster) issueCertificates() {
	c.ca.IssueServerCert("server")
	c.ca.IssueClientCert(replicator)
}

// presentsCurrentCertificate reports whether a member's PostgreSQL presents the certificate that was issued last.
func (c *cluster) presentsCurrentCertificate(d *rig.Node) (current bool) {
	want, _ := pem.Decode(c.readFile(c.ca.File("server.crt")))
	config, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%d sslmode=require connect_timeout=10", d.Host, d.PGPort))
	require.NoError(c.T, err)
	config.TLSConfig.VerifyConnection = func(s tls.ConnectionState) error {
		current = bytes.Equal(s.PeerCertificates[0].Raw, want.Bytes)
		return nil
	}
	if conn, err := pgconn.ConnectConfig(c.T.Context(), config); err == nil { // only the handshake has to succeed
		_ = conn.Close(c.T.Context())
	}
	return current
}

// backUpWithBackRest creates the stanza and takes a backup.
func (c *cluster) backUpWithBackRest(leader *rig.Node) {
	c.shell(leader, "pgbackrest --stanza=db stanza-create && pgbackrest --stanza=db --archive-timeout=100 backup")
}

// stopReplicasThenLeader stops all agents.
func (c *cluster) stopReplicasThenLeader(leader *rig.Node) {
	for _, d := range append(c.OtherNodes(leader), leader) {
		d.Stop()
	}
}

// reloadAgent does what systemctl reload does.
func (c *cluster) reloadAgent(d *rig.Node) {
	require.NoError(c.T, d.Cmd.Process.Signal(syscall.SIGHUP))
}
