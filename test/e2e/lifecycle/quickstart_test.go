package lifecycle

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/topology"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestQuickStart runs the application of the README's quick start, and kills the leader.
func TestQuickStart(t *testing.T) {
	g := newGuide(t, 3)
	leader := g.machines["pg1"]
	g.Exec("CREATE ROLE app LOGIN PASSWORD 'secret'")
	g.Exec("CREATE DATABASE app OWNER app")

	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "main.token"), []byte(leader.Run("token", "create", "--proxy")), 0o600))

	readme, err := os.ReadFile("../../../README.md")
	require.NoError(t, err)
	port, keptPort := postgrestest.FreePort(t), postgrestest.FreePort(t)
	// There is no systemd here, so the script starts the proxy, which opens the kept address itself.
	script := fmt.Sprintf("%s proxy --listen 127.0.0.1:%d --keep-listen 127.0.0.1:%d --token-file - <main.token &\n",
		rig.ProgramPath("pgregent"), port, keptPort)
	script += fmt.Sprintf("until pg_isready -qh 127.0.0.1 -p %d; do sleep 0.1; done\n", keptPort)
	for _, m := range regexp.MustCompile(`(?m)^ {4}app\$ (.+)$`).FindAllStringSubmatch(string(readme), -1) {
		script += m[1] + "\n"
	}
	_, defaultPort, err := net.SplitHostPort(topology.DefaultKeptAddress)
	require.NoError(t, err)
	require.Contains(t, script, "PGPORT="+defaultPort)
	script = strings.NewReplacer(
		"PGPORT="+defaultPort, fmt.Sprint("PGPORT=", keptPort),
		"inet_server_addr", "inet_server_port", // the members share an address
	).Replace(script)

	out, err := os.Create(filepath.Join(dir, "out"))
	require.NoError(t, err)
	defer func() { _ = out.Close() }()
	app := exec.Command("bash", "-c", script)
	app.Dir = dir
	app.Env = append(os.Environ(), "PATH="+g.BinDir+":"+os.Getenv("PATH"))
	app.Stdout = out
	app.Stderr = out
	app.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, app.Start())
	defer func() {
		_ = syscall.Kill(-app.Process.Pid, syscall.SIGKILL)
		_ = app.Wait()
	}()
	awaitWriteOn := func(m *initrig.Member) {
		t.Helper()
		var text []byte
		written := initrig.Await(func() bool {
			text, _ = os.ReadFile(out.Name())
			isLogged := strings.Contains(string(text), "forwarding to the primary member="+m.Name)
			return isLogged && strings.Contains(string(text), fmt.Sprintf("|%d\n", m.PGPort))
		})
		require.True(t, written, "no write on %s:\n%s", m.Name, text)
	}

	awaitWriteOn(leader)
	leader.Kill()
	awaitWriteOn(g.AwaitHealthy())

	requireInsert := func(dsn string) {
		t.Helper()
		psql := exec.Command(filepath.Join(g.BinDir, "psql"), "-Xc", "INSERT INTO orders DEFAULT VALUES", dsn+" user=app password=secret")
		psql.Dir = dir
		text, err := psql.CombinedOutput()
		require.NoError(t, err, string(text))
	}

	// The generated settings for the kept address work without a certificate.
	var kept struct{ DSN string }
	settings := g.machines["pg2"].Run("config", "client", "--keep", fmt.Sprint("127.0.0.1:", keptPort), "--format", "json")
	require.NoError(t, json.Unmarshal([]byte(settings), &kept))
	requireInsert(kept.DSN)

	// The other connection strings verify the server, with and without the proxy.
	ca, err := os.ReadFile(leader.PKIFile("ca.crt"))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "ca.crt"), ca, 0o600))
	for _, options := range [][]string{nil, {"--proxy", fmt.Sprintf("127.0.0.1:%d", port)}} {
		dsn := strings.TrimSpace(g.machines["pg2"].Run(append([]string{"config", "dsn"}, options...)...))
		require.Contains(t, dsn, "sslmode=verify-full")
		requireInsert(dsn)
	}
}
