package e2e

import (
	"crypto/tls"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestInitAndJoin creates a cluster of two data members and a witness, and checks its security and the refusal of joins
// that cannot succeed. The witness joins through the second member.
//
//make:test
func TestInitAndJoin(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.Init("pg1", "--set", "ttl=60") // no failover on a slow machine
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
	const ownSettings = "ttl: 60\n    acknowledged_findings: [no_backups]"
	require.YAMLEq(t, strings.Replace(rig.InitDCS, "ttl: 8", ownSettings, 1), pg1.Run("show-config"),
		"the single-writer and durability tests must use the configuration that init creates")
	checkRefusedJoins(t, c, pg1)

	pg2 := c.Join("pg2")
	initToken := c.Token
	c.Token = strings.TrimSpace(pg2.Run("token", "create", "--witness"))
	undecided := c.NewMember("undecided")
	_, err := undecided.Command(append([]string{"join", c.Token, "--witness", "--no-start"}, undecided.Options()...)...)
	require.ErrorContains(t, err, "synchronous_mode_strict=true")
	pg2.Run("edit-config", "--force", "-s", "synchronous_mode_strict=true")
	witness := c.Join("witness", "--witness")
	require.Same(t, pg1, c.AwaitHealthy())
	pg1.AwaitValue("SELECT sync_state || ' ' || ssl FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)", "quorum true")
	c.Exec("INSERT INTO orders VALUES (2)")
	pg2.AwaitValue("SELECT count(*) FROM orders", "2")
	require.True(t, initrig.Await(func() bool {
		out, _ := witness.Command("list")
		return strings.Contains(out, "pg2")
	}), "list works on the witness")
	require.NotContains(t, pg2.Run("validate", pg2.Config), "warning")

	checkAccessControl(t, pg2, witness)
	held, err := filepath.Glob(witness.PKIFile("*"))
	require.NoError(t, err)
	require.Equal(t, []string{witness.PKIFile("binding.json"), witness.PKIFile("ca.crt"),
		witness.PKIFile("member.crt"), witness.PKIFile("member.key")}, held)
	for _, m := range []*initrig.Member{pg1, pg2, witness} {
		files, err := filepath.Glob(m.PKIFile("*"))
		require.NoError(t, err)
		for _, name := range append(files, m.Config) {
			info, err := os.Stat(name)
			require.NoError(t, err)
			require.Equal(t, fs.FileMode(0o600), info.Mode(), name)
		}
		config, err := os.ReadFile(m.Config)
		require.NoError(t, err)
		for _, secret := range []string{initToken, c.Token, pg1.Password("superuser"), pg1.Password("replication")} {
			require.NotContains(t, m.Log()+string(config), secret)
		}
	}
}

// checkRefusedJoins checks that a join which cannot succeed explains why, and leaves nothing on its machine.
func checkRefusedJoins(t *testing.T, c *initrig.Cluster, first *initrig.Member) {
	m := c.NewMember("pg2")
	refused := func(want, token string, options ...string) {
		t.Helper()
		_, err := m.Command(slices.Concat([]string{"join", token, "--no-start"}, m.Options(), options)...)
		require.ErrorContains(t, err, want)
		require.NoDirExists(t, m.Dir)
	}
	refused("malformed", c.Token[:len(c.Token)-3])
	refused("name pg1 is taken", c.Token, "--name", "pg1")
	refused("cannot reach the PostgreSQL port", c.Token, "--advertise", "127.0.0.2", "--listen", "127.0.0.1")
	refused("--api-port", c.Token, "--api-port", strconv.Itoa(first.APIPort))
	refused("no member accepted", c.Token, "--server", hostPort(m.Host, m.APIPort))

	otherVersion := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(otherVersion, "postgres"),
		[]byte("#!/bin/sh\necho 'postgres (PostgreSQL) 17.2'\n"), 0o700))
	refused("requires PostgreSQL 15, but found only version 17", c.Token, "--bin-dir", otherVersion)

	revoked := strings.TrimSpace(first.Run("token", "create"))
	first.Run("token", "revoke", strings.Split(revoked, ".")[1])
	refused("revoked", revoked)

	expiring := strings.TrimSpace(first.Run("token", "create", "--ttl", "1s"))
	require.True(t, initrig.Await(func() bool {
		return !strings.Contains(first.Run("token", "list"), strings.Split(expiring, ".")[1])
	}))
	require.Contains(t, first.Run("token", "list"), strings.Split(c.Token, ".")[1])
	refused("expired", expiring)
}

func hostPort(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// clientTLS returns a configuration that trusts the cluster of server, and presents the certificate of client unless that
// is nil.
func clientTLS(t *testing.T, server, client *initrig.Member) *tls.Config {
	roots, err := rest.LoadCertPool("ca", server.PKIFile("ca.crt"))
	require.NoError(t, err)
	config := &tls.Config{RootCAs: roots}
	if client != nil {
		pair, err := tls.LoadX509KeyPair(client.PKIFile("member.crt"), client.PKIFile("member.key"))
		require.NoError(t, err)
		config.Certificates = []tls.Certificate{pair}
	}
	return config
}

func checkAccessControl(t *testing.T, m, witness *initrig.Member) {
	request := func(o rest.ClientOptions, method string, port int, path string) (int, error) {
		r, err := rest.NewClient(o).Send(t.Context(), method, "https://"+hostPort(m.Host, port)+path, nil)
		return r.Code, err
	}
	anonymous := rest.ClientOptions{TLS: clientTLS(t, m, nil)}
	monitor := rest.ClientOptions{TLS: clientTLS(t, m, nil), Username: "monitor", Password: m.Password("monitor")}
	asWitness := rest.ClientOptions{TLS: clientTLS(t, m, witness)}
	asMember := rest.ClientOptions{TLS: clientTLS(t, m, m)}
	for i, test := range []struct {
		client       rest.ClientOptions
		method, path string
		want         int
	}{
		{anonymous, http.MethodGet, "/health", http.StatusOK},
		{anonymous, http.MethodGet, "/config", http.StatusUnauthorized},
		{anonymous, http.MethodPost, "/reload", http.StatusForbidden},
		{monitor, http.MethodGet, "/metrics", http.StatusOK},
		{monitor, http.MethodPost, "/reload", http.StatusForbidden},
		{asWitness, http.MethodPost, "/reload", http.StatusForbidden},
		{asMember, http.MethodPost, "/reload", http.StatusAccepted},
	} {
		code, err := request(test.client, test.method, m.APIPort, test.path)
		require.NoError(t, err)
		require.Equal(t, test.want, code, "request %d", i)
	}
	for _, port := range []int{m.EtcdClientPort, m.EtcdPeerPort} {
		_, err := request(anonymous, http.MethodGet, port, "/version")
		require.Error(t, err, "etcd accepts a client without a certificate")
		_, err = request(asMember, http.MethodGet, port, "/version")
		require.NoError(t, err)
	}
	for options, want := range map[string]string{
		"sslmode=disable password=" + m.Password("superuser"): "28000", // no entry in pg_hba.conf
		"sslmode=require password=wrong":                      "28P01",
	} {
		_, err := pgx.Connect(t.Context(), fmt.Sprintf("host=%s port=%d user=postgres %s", m.Host, m.PGPort, options))
		require.ErrorContains(t, err, want)
	}
}

// TestPrivilegedInitOnThreeMachines follows docs/tasks/first-cluster.md on three machines, with no option other than the
// names, which the machines cannot take from their shared host name. It then loses the first machine, and adds a fourth
// through a survivor.
func TestPrivilegedInitOnThreeMachines(t *testing.T) {
	c := initrig.New(t)
	t.Setenv("PATH", c.BinDir+":"+os.Getenv("PATH"))
	var machines []*initrig.Member
	for i, namespace := range rig.NewSwitch(t, 4) {
		m := c.NewMember(fmt.Sprint("pg", i+1))
		m.Namespace, m.Host, m.PGPort = namespace, namespace.Address(1), 5432
		machines = append(machines, m)
	}
	launch := func(m *initrig.Member, args ...string) {
		t.Setenv("XDG_STATE_HOME", m.Dir)
		m.Launch(append(args, "--name", m.Name, "--memory", "256MB")...)
		// The member's files are in the default place. The link lets the rig find them.
		require.NoError(t, os.MkdirAll(m.Dir, 0o700))
		require.NoError(t, os.Symlink(filepath.Join("pgregent", m.Name, "pki"), filepath.Join(m.Dir, "pki")))
		m.Config = filepath.Join(m.Dir, "pgregent", m.Name, "pgregent.yml")
	}

	started := time.Now()
	launch(machines[0], "init", "--advertise", machines[0].Host)
	machines[0].AwaitToken()
	t.Logf("init: %.1f s", time.Since(started).Seconds())
	for _, m := range machines[1:3] {
		launch(m, "join", c.Token)
		m.AwaitReady()
		t.Logf("%s joined: %.1f s", m.Name, time.Since(started).Seconds())
	}
	c.AwaitHealthy()
	t.Logf("healthy with two quorum standbys: %.1f s", time.Since(started).Seconds())
	list, err := exec.CommandContext(t.Context(), rig.ProgramPath("pgregent"), "list").CombinedOutput()
	require.NoError(t, err, "list needs no options: %s", list)
	t.Logf("\n%s", list)

	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
	machines[0].Namespace.SetPlugged(t, false)
	machines[0].Kill()
	c.AwaitHealthy()
	c.Exec("INSERT INTO orders VALUES (2)")

	require.True(t, initrig.Await(func() bool {
		_, err := machines[1].Command("member", "remove", "pg1", "--force")
		return err == nil
	}), "pg1 is removed")
	launch(machines[3], "join", strings.TrimSpace(machines[2].Run("token", "create")))
	machines[3].AwaitReady()
	machines[3].AwaitValue("SELECT count(*) FROM orders", "2")
}

// TestPrivilegedInitBehindFirewall checks that a blocked peer port between two followers is reported while the DCS still works.
func TestPrivilegedInitBehindFirewall(t *testing.T) {
	c := initrig.New(t)
	for i, namespace := range rig.NewSwitch(t, 3) {
		m := c.NewMember(fmt.Sprint("pg", i+1))
		m.Namespace, m.Host = namespace, namespace.Address(1)
		if i == 0 {
			m.Init()
		} else {
			m.StartJoin()
			m.AwaitReady()
		}
	}
	pg1, pg2, pg3 := c.Members[0], c.Members[1], c.Members[2]
	firewall := func(action string) {
		for from, to := range map[*initrig.Member]*initrig.Member{pg2: pg3, pg3: pg2} {
			rule := fmt.Sprintf("rule %s to %s ipproto tcp dport %d prohibit", action, to.Host, to.EtcdPeerPort)
			require.NoError(t, from.Namespace.IP(rule))
		}
	}
	awaitCheck := func(pattern string) {
		var out string
		initrig.Await(func() bool {
			out, _ = pg1.Command("check", "--verbose", "--ignore=disk_low")
			return regexp.MustCompile(pattern).MatchString(out)
		})
		require.Regexp(t, pattern, out)
	}
	awaitCheck("^OK")
	firewall("add")
	awaitCheck("(?s)^CRITICAL.*link_broken.*embedded DCS on pg3.*Consequence: CRITICAL failover_impossible")
	firewall("delete")
	awaitCheck("^OK")
}

// TestInitWithExternalDCS checks that a cluster on an external etcd gets the same defaults, and is not created twice.
func TestInitWithExternalDCS(t *testing.T) {
	url := "etcd3://" + etcdserver.Start(t, 1).Addr(0)
	c := initrig.New(t)
	pg1 := c.Init("pg1", "--dcs", url, "--allow-anonymous-dcs", initrig.CommitAlone)
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
	pg2 := c.Join("pg2")
	c.AwaitHealthy()
	require.NoDirExists(t, filepath.Join(pg2.Dir, "etcd"))

	m := c.NewMember("pg3")
	_, err := m.Command(append([]string{"init", "--dcs", url, "--no-start"}, m.Options()...)...)
	require.ErrorContains(t, err, "already has a cluster")
	_, err = m.Command(append([]string{"join", c.Token, "--witness", "--no-start"}, m.Options()...)...)
	require.ErrorContains(t, err, "external")
	require.NoDirExists(t, m.Dir)

	pg1.Kill()
	require.Same(t, pg2, c.AwaitHealthy())
	c.Exec("INSERT INTO orders VALUES (2)")
	pg1.Start()
	c.AwaitHealthy()
	pg1.AwaitValue("SELECT count(*) FROM orders", "2")
}

// TestInitAdopt takes over a server whose configuration is outside its data directory, as on Debian. The server keeps its
// data, settings, slots and application logins, also on a replica after a switchover.
func TestInitAdopt(t *testing.T) {
	c := initrig.New(t)
	c.Superuser = "pgregent"
	pg1 := c.NewMember("pg1")
	dataDir, etc := filepath.Join(pg1.Dir, "main"), filepath.Join(pg1.Dir, "etc")
	run := func(program string, args ...string) {
		out, err := exec.CommandContext(t.Context(), filepath.Join(c.BinDir, program), args...).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	run("initdb", "--no-sync", dataDir)
	require.NoError(t, os.MkdirAll(filepath.Join(etc, "conf.d"), 0o700))
	for name, text := range map[string]string{
		"postgresql.conf": fmt.Sprintf("data_directory = '%s'\nport = %d\nunix_socket_directories = '%s'\n"+
			"shared_buffers = 20MB\nmax_connections = 120\ninclude_dir = 'conf.d'\n", dataDir, pg1.PGPort, pg1.Dir),
		"conf.d/tuning.conf": "work_mem = 7MB\ncheckpoint_timeout = 7min\nmax_wal_size = 300MB\nlog_line_prefix = '''%p'' '\nlog_statement = all\n",
		"pg_hba.conf":        "local all all peer\nhost\tall app \\\n 127.0.0.1/32 scram-sha-256 # the shop\n",
		"pg_ident.conf":      "",
	} {
		require.NoError(t, os.RemoveAll(filepath.Join(dataDir, name)))
		require.NoError(t, os.WriteFile(filepath.Join(etc, name), []byte(text), 0o600))
	}
	adopt := append([]string{"init", "--adopt", dataDir, "--no-start"}, pg1.Options()...)
	_, err := pg1.Command(adopt...)
	require.ErrorContains(t, err, "not running")
	serverLog := filepath.Join(pg1.Dir, "standalone.log")
	run("pg_ctl", "start", "-D", etc, "-l", serverLog)
	run("psql", "-h", pg1.Dir, "-p", strconv.Itoa(pg1.PGPort), "postgres", "-c", "CREATE ROLE app LOGIN PASSWORD 'shop'",
		"-c", "CREATE TABLE orders AS SELECT 1 AS id", "-c", "SELECT pg_create_physical_replication_slot('backup')")

	psql := func(sql string) {
		run("psql", "-h", pg1.Dir, "-p", strconv.Itoa(pg1.PGPort), "postgres", "-c", sql)
	}
	psql("ALTER SYSTEM SET ssl_cert_file = 'old.crt'")
	_, err = pg1.Command(adopt...)
	require.ErrorContains(t, err, "ssl_cert_file is set with ALTER SYSTEM")
	psql("ALTER SYSTEM RESET ssl_cert_file")
	psql("ALTER SYSTEM SET archive_command = 'sudo cp %p /archive'")
	_, err = pg1.Command(adopt...)
	require.ErrorContains(t, err, "commit_hold does not work with sudo in archive_command")
	psql("ALTER SYSTEM RESET archive_command")
	psql("ALTER ROLE app SET synchronous_commit = local")
	_, err = pg1.Command(adopt...)
	require.ErrorContains(t, err, "synchronous_commit")
	psql("ALTER ROLE app RESET synchronous_commit")

	// The first run is interrupted before its commit point, and the second one after it.
	pg1.Run(adopt...)
	require.NoError(t, os.Remove(pg1.Config))
	pg1.Run(adopt...)
	pg1.Init("--adopt", dataDir)
	logged, err := os.ReadFile(serverLog)
	require.NoError(t, err)
	require.Contains(t, string(logged), "ALTER ROLE")
	require.NotContains(t, string(logged), pg1.Password("superuser"))

	_, err = pg1.Command(append([]string{"init", "--adopt", dataDir}, c.NewMember("again").Options()...)...)
	require.ErrorContains(t, err, "pgregent manages it")

	pg2 := c.Join("pg2")
	c.AwaitHealthy()
	pg1.AwaitValue("SHOW shared_buffers", "20MB")
	pg1.AwaitValue("SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'backup'", "1")
	require.True(t, initrig.Await(func() bool {
		_, err := pg1.Command("switchover", "--candidate", "pg2", "--force")
		return err == nil
	}))
	require.Same(t, pg2, c.AwaitHealthy())
	for _, m := range []*initrig.Member{pg1, pg2} {
		m.AwaitValue("SELECT count(*) FROM orders", "1")
		m.AwaitValue("SHOW max_connections", "120")
		m.AwaitValue("SHOW work_mem", "7MB")
		m.AwaitValue("SHOW checkpoint_timeout", "7min")
		m.AwaitValue("SHOW max_wal_size", "300MB")
		m.AwaitValue(`SELECT count(*) FROM pg_settings WHERE source <> 'default'
			AND name IN ('max_slot_wal_keep_size', 'effective_cache_size', 'wal_receiver_status_interval', 'wal_compression')`, "4")
		m.AwaitValue("SHOW log_line_prefix", "'%p' ")
		require.True(t, initrig.Await(func() bool {
			conn, err := pgx.Connect(t.Context(),
				fmt.Sprintf("host=127.0.0.1 port=%d dbname=postgres user=app password=shop sslmode=disable", m.PGPort))
			return err == nil && conn.Close(t.Context()) == nil
		}), "the application connects to %s", m.Name)
	}
}

// TestCertificateRenewal outlives the first certificates, while the configuration file of one member is invalid. Every
// server must then present a new certificate, and a restarted member needs new connections from every client.
func TestCertificateRenewal(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.Init("pg1", "--certificate-lifetime", "40s", initrig.CommitAlone)
	pg2 := c.Join("pg2")
	witness := c.Join("witness", "--witness")
	c.AwaitHealthy()
	config, err := os.ReadFile(pg1.Config)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(pg1.Config, []byte("an unfinished edit: ["), 0o600))

	expiry := clientTLS(t, pg1, witness).Certificates[0].Leaf.NotAfter // the newest of the three
	rig.Eventually(t, initrig.Timeout, "the certificates have expired", func() bool {
		return time.Now().After(expiry.Add(time.Second))
	})
	require.NoError(t, os.WriteFile(pg1.Config, config, 0o600))
	verifyServer := func(m *initrig.Member, port int) {
		conn, err := tls.Dial("tcp", hostPort(m.Host, port), clientTLS(t, m, m))
		require.NoError(t, err, "%s, port %d", m.Name, port)
		_ = conn.Close()
	}
	for _, m := range c.Members {
		verifyServer(m, m.EtcdClientPort)
		verifyServer(m, m.EtcdPeerPort)
		if !m.Witness {
			verifyServer(m, m.APIPort)
			m.AwaitValue("SELECT 1", "1")
		}
	}

	// A data member also starts with a certificate that expired while it was stopped.
	pg2.Stop()
	expiry = clientTLS(t, pg2, pg2).Certificates[0].Leaf.NotAfter
	rig.Eventually(t, initrig.Timeout, "the certificate of pg2 has expired", func() bool {
		return time.Now().After(expiry.Add(time.Second))
	})
	pg2.Start()
	c.AwaitHealthy()
	require.True(t, initrig.Await(func() bool { // the leader's agent must reach the candidate's REST API
		_, err := pg1.Command("switchover", "--candidate", "pg2", "--force")
		return err == nil
	}))
	require.Same(t, pg2, c.AwaitHealthy())
	witness.Kill() // the quorum now needs the peer connections between pg1 and the restarted pg2
	require.True(t, initrig.Await(func() bool {
		_, err := pg2.Command("token", "create")
		return err == nil
	}), "the DCS accepts writes")
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
}

// TestInterruptedJoin kills a joining machine at each stage of its join. The leader must keep accepting writes, and the
// same command must complete the join in the end.
func TestInterruptedJoin(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.NewMember("pg1")
	pg1.Launch(append([]string{"init"}, pg1.Options()...)...)
	rig.Eventually(t, initrig.Timeout, "init has written the configuration", exists(pg1.Config))
	pg1.Kill()
	pg1.Init()
	c.Exec("CREATE TABLE orders (id int); CREATE TABLE ballast AS SELECT generate_series(1, 500000)")

	for _, name := range []string{"pg2", "pg3"} {
		m := c.NewMember(name)
		// The time between the admission and the writing of the configuration is too short to hit reliably.
		m.Run(append([]string{"join", c.Token, "--no-start"}, m.Options()...)...)
		require.NoError(t, os.Remove(m.Config))
		for _, stage := range []struct {
			name    string
			reached func() bool
		}{
			{"configured", exists(m.Config)},
			{"starting etcd", exists(filepath.Join(m.Dir, "etcd", "member"))},
			{"copying the data", exists(filepath.Join(m.Dir, "data*", "base"))},
			{"starting PostgreSQL", exists(filepath.Join(m.Dir, "data", "postmaster.pid"))},
		} {
			m.StartJoin()
			rig.Eventually(t, initrig.Timeout, name+" is "+stage.name, stage.reached)
			m.Kill()
			c.Exec("INSERT INTO orders VALUES (1)")
		}
		m.StartJoin()
		m.AwaitReady()
		require.Same(t, pg1, c.AwaitHealthy())
	}
	c.Members[2].AwaitValue("SELECT count(*) FROM orders", "8")
	pg1.AwaitValue("SELECT timeline_id FROM pg_control_checkpoint()", "1")
}

// exists returns a condition that holds if a file matches pattern.
func exists(pattern string) func() bool {
	return func() bool {
		found, _ := filepath.Glob(pattern)
		return len(found) > 0
	}
}
