package lifecycle

import (
	"bufio"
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

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestReplaceSecrets follows docs/tasks/rotate.md on two data members and a witness. Afterward the old certificates must be
// useless, and the cluster must work with connections that are all new.
func TestReplaceSecrets(t *testing.T) {
	g := newGuide(t, 2)
	g.page = "rotate.md"
	pg1, pg2, witness := g.Members[0], g.Members[1], g.Join("pg3", "--witness")
	g.machines["pg3"] = witness
	g.awaitWhole(3)
	old, err := tls.LoadX509KeyPair(pg2.PKIFile("member.crt"), pg2.PKIFile("member.key"))
	require.NoError(t, err)
	var kept *tls.Conn
	watcher := g.watchTopology()

	g.replacePasswords(pg1, pg1, pg2)
	g.Exec("CREATE USER app PASSWORD 'app'")
	notRestarted := g.startPool(pg1)
	var restarted *pgxpool.Pool
	steps := g.steps("Replace the CA")
	file := func(m *initrig.Member) string { return filepath.Join(g.RootDir, "new-ca", m.Name+".json") }
	for i, s := range steps {
		switch strings.Join(append(s.words[1:3:3], s.machine), " ") {
		case "ca trust pg3":
			g.requireRefused(witness, "is for the member pg1", "ca", "trust", file(pg1))
			g.requireRefused(pg1, "pg3 has not completed pgregent ca trust", "ca", "switch", file(pg1))
		case "ca switch pg1":
			require.Contains(t, pg1.Run("ca", "trust", file(pg1)), "restart", "the operator is told before the switch")
			restarted = g.startPool(pg1)
		case "ca switch pg3":
			g.requireRefused(pg1, "pg3 has not completed pgregent ca switch", "ca", "retire", file(pg1))
			g.requireJoinRefused("is being replaced")
			interruptSwitch(t, witness, file(witness))
		case "ca retire pg1":
			g.run(steps[i-1]) // a step can be repeated
			require.Equal(t, http.StatusOK, get(dialWith(t, old, pg1, pg1.EtcdClientPort), "/version"))
			require.Equal(t, http.StatusOK, get(dialWith(t, old, pg1, pg1.EtcdPeerPort), "/version"))
			kept = dialWith(t, old, pg1, pg1.APIPort)
			require.Equal(t, http.StatusOK, get(kept, "/config"))
		}
		g.run(s)
		if kept != nil {
			require.Equal(t, http.StatusForbidden, get(kept, "/config"), "a connection from before ca retire")
			kept = nil
		}
		g.Exec("INSERT INTO t VALUES (''); DELETE FROM t")
	}

	require.Same(t, pg1, g.AwaitHealthy(), "there was no failover")
	for _, m := range g.Members {
		require.Zero(t, get(dialWith(t, old, m, m.EtcdClientPort), "/version"), m.Name)
		require.Zero(t, get(dialWith(t, old, m, m.EtcdPeerPort), "/version"), m.Name)
	}
	require.Zero(t, get(dialWith(t, old, pg2, pg2.APIPort), "/config"))
	g.requireJoinRefused("authority that was replaced")
	require.NoFileExists(t, witness.PKIFile("ca.key"))

	g.Exec("INSERT INTO t VALUES ('before')")
	g.awaitWhole(3)
	g.AwaitHealthy().Kill()
	g.Exec("INSERT INTO t VALUES ('failover')")
	g.awaitNotes(g.AwaitHealthy(), "before failover")
	restarted.Reset()
	require.NoError(t, restarted.Ping(t.Context()), "a pool that was restarted as the guide says")
	notRestarted.Reset()
	require.ErrorAs(t, notRestarted.Ping(t.Context()), new(x509.UnknownAuthorityError), "the reason for that step")
	for _, m := range g.Members {
		if !m.Running() {
			m.Start()
			g.awaitNotes(m, "before failover")
		}
	}
	// The stream from the restarted member is new, so it needs the new CA.
	awaitTopology(t, watcher, func(now proxy.Topology) bool { return now.Primary.Name == pg2.Name && len(now.Standbys) == 1 })
}

// startPool starts an application's connection pool for pg1 and pg2, with the current ca.crt of a member.
func (g *guide) startPool(m *initrig.Member) *pgxpool.Pool {
	pool, err := pgxpool.New(g.t.Context(), fmt.Sprintf("host=%s,%s port=%d,%d dbname=postgres user=app password=app "+
		"target_session_attrs=read-write sslmode=verify-full sslrootcert=%s connect_timeout=30",
		g.Members[0].Host, g.Members[1].Host, g.Members[0].PGPort, g.Members[1].PGPort, m.PKIFile("ca.crt")))
	require.NoError(g.t, err)
	g.t.Cleanup(pool.Close)
	require.NoError(g.t, pool.Ping(g.t.Context()))
	return pool
}

// replacePasswords gives the data members new passwords.
func (g *guide) replacePasswords(leader *initrig.Member, members ...*initrig.Member) {
	conn, err := leader.Connect(g.t.Context())
	require.NoError(g.t, err)
	defer func() { _ = conn.Close(g.t.Context()) }()
	for _, m := range members {
		for _, account := range []string{"superuser", "replication", "rewind", "monitor"} {
			require.NoError(g.t, os.WriteFile(m.PKIFile(account+".password"), []byte("new/"+account+"\n"), 0o600))
		}
	}
	g.follow("Replace the passwords")
	_, err = conn.Exec(g.t.Context(), "ALTER ROLE postgres PASSWORD 'new/superuser'")
	require.NoError(g.t, err)
}

func (g *guide) requireJoinRefused(reason string) {
	g.t.Helper()
	dir := filepath.Join(g.RootDir, "refused")
	g.requireRefused(g.Members[0], reason, "join", g.Token, "--name", "refused", "--dir", dir)
}

// interruptSwitch leaves a member with its new key and its old certificate.
func interruptSwitch(t *testing.T, m *initrig.Member, file string) {
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	var replacement struct{ Key string }
	require.NoError(t, json.Unmarshal(text, &replacement))
	require.NoError(t, os.WriteFile(m.PKIFile("member.key"), []byte(replacement.Key), 0o600))
}

// dialWith connects to a port of a member, and presents a certificate whichever CAs the server asks for.
func dialWith(t *testing.T, certificate tls.Certificate, m *initrig.Member, port int) *tls.Conn {
	conn, err := tls.Dial("tcp", fmt.Sprintf("%s:%d", m.Host, port), &tls.Config{InsecureSkipVerify: true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil }})
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// get returns the HTTP status of a request on a connection, or 0 if the server has closed that.
func get(conn *tls.Conn, path string) int {
	_ = conn.SetDeadline(time.Now().Add(initrig.Timeout))
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: localhost\r\n\r\n", path)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0
	}
	defer func() { _ = response.Body.Close() }()
	_, _ = io.Copy(io.Discard, response.Body)
	return response.StatusCode
}
