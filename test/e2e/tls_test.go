package e2e

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestTLSGuide runs the commands of docs/tasks/tls.md, with the paths and addresses of a test cluster. On the resulting
// cluster it checks the reload of a renewed certificate, the expiry metric, the record of a change by edit-config, and
// that a command from the DCS does not reach PostgreSQL.
func TestTLSGuide(t *testing.T) {
	guide, err := os.ReadFile("../../docs/tasks/tls.md")
	require.NoError(t, err)
	var blocks []string
	for _, match := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllSubmatch(guide, -1) {
		blocks = append(blocks, string(match[1]))
	}
	require.Len(t, blocks, 7, "every block of the guide is run below")
	createCA, issue, install, createPassword, settings, verify, reload :=
		blocks[0], blocks[1], blocks[2], blocks[3], blocks[4], blocks[5], blocks[6]

	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig,
		ExtraConfig: "pgregent: {forbid_dcs_commands: true}\n"})
	tlsDir := func(n *rig.Node) string { return filepath.Join(c.RootDir, n.Name+"-tls") }
	adapt := func(n *rig.Node, text string) string {
		return strings.NewReplacer("/etc/pgregent/tls", tlsDir(n), "/etc/pgregent/pg1.yml", n.ConfigFile,
			"10.0.0.1:8008", fmt.Sprint(n.Host, ":", n.APIPort), "10.0.0.1:5432", fmt.Sprint(n.Host, ":", n.PGPort),
			"10.0.0.1", n.Host, "pg1", n.Name).Replace(text)
	}
	run := func(n *rig.Node, script string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", adapt(n, script))
		cmd.Dir = c.RootDir
		cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(rig.ProgramPath("pgregent"))+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s\n%s", script, out)
		return string(out)
	}

	first, second := c.Nodes[0], c.Nodes[1]
	run(first, createCA)
	for _, n := range c.Nodes {
		require.NoError(t, os.Mkdir(tlsDir(n), 0o700))
		run(n, issue+install)
		// The files of a configuration directory are merged.
		dir := filepath.Join(c.RootDir, n.Name+".d")
		require.NoError(t, os.Mkdir(dir, 0o700))
		require.NoError(t, os.Rename(n.ConfigFile, filepath.Join(dir, "base.yml")))
		require.NoError(t, os.WriteFile(filepath.Join(dir, "tls.yml"), []byte(adapt(n, settings)), 0o600))
		n.ConfigFile = dir
	}
	run(first, createPassword)
	require.NoError(t, os.Link(filepath.Join(tlsDir(first), "api-password"), filepath.Join(tlsDir(second), "api-password")))

	roots, err := rest.LoadCertPool("ca", filepath.Join(c.RootDir, "ca.crt"))
	require.NoError(t, err)
	client := rest.NewClient(rest.ClientOptions{TLS: &tls.Config{RootCAs: roots}})
	get := func(n *rig.Node, path string) string {
		r, _ := client.Send(t.Context(), http.MethodGet, fmt.Sprintf("https://%s:%d%s", n.Host, n.APIPort, path), nil)
		return r.Text
	}
	first.Start()
	rig.Eventually(t, 2*time.Minute, "there is a primary", func() bool {
		return strings.Contains(get(first, "/patroni"), `"writable":true`)
	})
	second.Start()
	rig.Eventually(t, 2*time.Minute, "the replica streams", func() bool {
		return strings.Contains(get(second, "/patroni"), `"replication_state":"streaming"`)
	})
	out := run(first, verify)
	require.NotContains(t, out, "warning:")
	require.Equal(t, 2, strings.Count(out, "Verification: OK"), out)

	// A change by edit-config is recorded without its secret, and its command is not applied, although the client has sent it.
	run(first, "PATRONI_FORBID_DCS_COMMANDS=false pgregent edit-config -c /etc/pgregent/pg1.yml --force -p work_mem=7MB -p 'archive_command=true canary'")
	connect := func(n *rig.Node) *pgx.Conn {
		conn, err := pgx.Connect(t.Context(), fmt.Sprintf(
			"host=%s port=%d user=postgres password=super-secret sslmode=verify-full sslrootcert=%s/ca.crt", n.Host,
			n.PGPort, c.RootDir))
		require.NoError(t, err)
		return conn
	}
	conn := connect(second)
	defer func() { _ = conn.Close(t.Context()) }()
	inFiles := func(name, value string) (found bool) {
		require.NoError(t, conn.QueryRow(t.Context(),
			"SELECT count(*) > 0 FROM pg_file_settings WHERE name = $1 AND setting = $2", name, value).Scan(&found))
		return found
	}
	rig.Eventually(t, time.Minute, "the change is applied", func() bool { return inFiles("work_mem", "7MB") })
	require.False(t, inFiles("archive_command", "true canary"))
	rig.Eventually(t, time.Minute, "the change is logged and the command is reported", func() bool {
		logged := regexp.MustCompile(`author="\S+ on \S+".*work_mem`).MatchString(first.LogTail())
		return logged && strings.Contains(get(first, "/patroni"), "postgresql.parameters.archive_command")
	})
	require.NotContains(t, first.LogTail()+get(first, "/config")+get(first, "/store")+get(first, "/decisions"), "canary")

	// PostgreSQL serves a renewed certificate without being asked; the REST API does after a reload.
	run(first, strings.Replace(issue, "-days 365", "-days 730", 1)+install)
	renewed, err := tls.LoadX509KeyPair(filepath.Join(c.RootDir, "pg1.crt"), filepath.Join(c.RootDir, "pg1.key"))
	require.NoError(t, err)
	rig.Eventually(t, time.Minute, "PostgreSQL serves the renewed certificate", func() bool {
		conn := connect(first)
		defer func() { _ = conn.Close(t.Context()) }()
		return conn.PgConn().Conn().(*tls.Conn).ConnectionState().PeerCertificates[0].Equal(renewed.Leaf)
	})
	run(first, reload)
	for _, name := range []string{"ssl_cert_file", "restapi.certfile"} {
		rig.Eventually(t, time.Minute, "the expiry of "+name+" is exported", func() bool {
			return strings.Contains(get(first, "/metrics"), fmt.Sprintf("certificate=%q} %d\n", name, renewed.Leaf.NotAfter.Unix()))
		})
	}
}
