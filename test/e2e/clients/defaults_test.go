package clients

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/diagnose/check"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// The tests in this file cover docs/reference/defaults.md.

// newMemberOn returns a member on its own machine, which has not been started.
func newMemberOn(c *initrig.Cluster, machine *rig.Namespace) *initrig.Member {
	m := c.NewMember(fmt.Sprint("pg", len(c.Members)+1))
	m.Namespace, m.Host = machine, machine.Address(1)
	return m
}

// connectFrom opens a session from another machine, with a password and without a client certificate.
func connectFrom(t *testing.T, machine *rig.Namespace, host string, port int, user, password string) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(fmt.Sprintf("host=%s port=%d dbname=postgres user=%s password=%s sslmode=require connect_timeout=30",
		host, port, user, password))
	require.NoError(t, err)
	config.DialFunc = func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		err = machine.Do(func() error {
			conn, err = new(net.Dialer).DialContext(ctx, network, address)
			return err
		})
		return conn, err
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err == nil {
		t.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
	}
	return conn, err
}

func mustExec(t *testing.T, conn *pgx.Conn, statements ...string) {
	t.Helper()
	for _, sql := range statements {
		_, err := conn.Exec(t.Context(), sql)
		require.NoError(t, err, sql)
	}
}

func hasFinding(t *testing.T, m *initrig.Member, code string) bool {
	t.Helper()
	var result check.Result
	out, err := m.Command("check", "--format=json")
	require.NoError(t, json.Unmarshal([]byte(out), &result), "%s %v", out, err)
	return slices.ContainsFunc(result.Findings, func(f check.Finding) bool { return string(f.Code) == code })
}

func awaitFinding(t *testing.T, m *initrig.Member, code string, want bool) {
	t.Helper()
	require.True(t, initrig.Await(func() bool { return hasFinding(t, m, code) == want }), "%s: want %v", code, want)
}

// editFile replaces the match of a pattern in a member's configuration file, and reloads the member.
func editFile(t *testing.T, m *initrig.Member, pattern, replacement string) {
	t.Helper()
	text, err := os.ReadFile(m.Config)
	require.NoError(t, err)
	require.Regexp(t, pattern, string(text))
	require.NoError(t, os.WriteFile(m.Config, regexp.MustCompile(pattern).ReplaceAll(text, []byte(replacement)), 0o600))
	m.Run("reload", "main", m.Name, "--force")
}

// TestPrivilegedVanishedClient unplugs a client that has an idle transaction, a statement whose result it never acknowledges,
// and a statement that is still running.
func TestPrivilegedVanishedClient(t *testing.T) {
	c := initrig.New(t)
	machines := rig.NewSwitch(t, 2)
	m, client := newMemberOn(c, machines[0]), machines[1]
	m.Init()
	c.Exec("CREATE USER app PASSWORD 'secret'")
	for i, last := range []string{"SELECT 1", "SELECT pg_advisory_xact_lock(0)", "SELECT pg_sleep(3600)"} {
		conn, err := connectFrom(t, client, m.Host, m.PGPort, "app", "secret")
		require.NoError(t, err)
		mustExec(t, conn, "BEGIN", fmt.Sprintf("SELECT pg_advisory_xact_lock(%d)", i))
		conn.PgConn().Exec(t.Context(), last) // Nothing waits for the result.
	}
	m.AwaitValue("SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND wait_event IN ('advisory', 'PgSleep')", "2")

	client.SetPlugged(t, false)
	c.Exec("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'advisory'")
	m.AwaitValue("SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'", "0")
}

// TestPrivilegedSuperuserNeedsCertificate checks that the superuser's password is not enough on another machine, also through
// a member's proxy, which connects from the member's address.
func TestPrivilegedSuperuserNeedsCertificate(t *testing.T) {
	const invalidAuthorization = "28000"
	c := initrig.New(t)
	machines := rig.NewSwitch(t, 3)
	first, joined, client := newMemberOn(c, machines[0]), newMemberOn(c, machines[1]), machines[2]
	first.Init("--proxy-port", "5433", "--proxy-read-port", "5434")
	joined.StartJoin()
	c.AwaitHealthy()
	c.Exec("CREATE USER app PASSWORD 'secret'")
	for _, m := range c.Members {
		m.AwaitValue("SELECT client_dn IS NOT NULL FROM pg_stat_ssl WHERE pid = pg_backend_pid()", "t")
		m.AwaitValue("SELECT count(*) FROM pg_roles WHERE rolname = 'app'", "1")
		for _, port := range []int{m.PGPort, 5433, 5434} {
			_, err := connectFrom(t, client, m.Host, port, "app", "secret")
			require.NoError(t, err)
			_, err = connectFrom(t, client, m.Host, port, "postgres", m.Password("superuser"))
			require.ErrorContains(t, err, invalidAuthorization)
		}
	}
	require.True(t, initrig.Await(func() bool {
		_, err := joined.Command("check", "--ignore=disk_low,dcs_too_few_voters,failover_impossible,two_data_members")
		return err == nil
	}))
}

// TestPrivilegedStandbyFeedback checks that a standby protects its queries, and that one that serves none lets vacuum go on.
func TestPrivilegedStandbyFeedback(t *testing.T) {
	c := initrig.New(t)
	machines := rig.NewSwitch(t, 2)
	leader, standby := newMemberOn(c, machines[0]), newMemberOn(c, machines[1])
	// A conflict would cancel a query at once.
	leader.Init(initrig.CommitAlone, "--set", "postgresql.parameters.max_standby_streaming_delay=0", "--set", "member_slots_ttl=5s")
	standby.StartJoin()
	c.AwaitHealthy()
	awaitSlot := func(condition string) {
		t.Helper()
		leader.AwaitValue("SELECT "+condition+" FROM pg_replication_slots WHERE slot_name = 'pg2'", "t")
	}

	t.Log("a dump's snapshot survives a vacuum")
	c.Exec("CREATE TABLE big AS SELECT i, 0 AS version FROM generate_series(1, 1000) i")
	standby.AwaitValue("SELECT count(*) FROM big", "1000")
	awaitSlot("xmin IS NOT NULL")
	dump, err := standby.Connect(t.Context())
	require.NoError(t, err)
	mustExec(t, dump, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM big")
	c.Exec("UPDATE big SET version = 1 WHERE i < 10")
	c.Exec("VACUUM big")
	c.Exec("UPDATE big SET version = 2 WHERE i = 1")
	standby.AwaitValue("SELECT max(version) FROM big", "2")
	mustExec(t, dump, "SELECT count(*) FROM big", "COMMIT")

	t.Log("paused replay")
	mustExec(t, dump, "SELECT pg_wal_replay_pause()")
	c.Exec("UPDATE big SET version = 3 WHERE i = 1")
	awaitSlot("active AND xmin IS NULL")
	mustExec(t, dump, "SELECT pg_wal_replay_resume()")
	awaitSlot("xmin IS NOT NULL")

	t.Log("the standby's agent runs, but its server cannot stream")
	rule := fmt.Sprintf("to %s ipproto tcp dport %d prohibit", leader.Host, leader.PGPort)
	require.NoError(t, standby.Namespace.IP("rule add "+rule))
	var retained string
	admin, err := leader.Connect(t.Context())
	require.NoError(t, err)
	mustExec(t, admin, "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_replication")
	require.NoError(t, admin.QueryRow(t.Context(), "SELECT restart_lsn::text FROM pg_replication_slots WHERE slot_name = 'pg2'").Scan(&retained))
	awaitSlot("NOT active AND xmin IS NULL AND restart_lsn = '" + retained + "'")
	require.NoError(t, standby.Namespace.IP("rule delete "+rule))
	awaitSlot("xmin IS NOT NULL")

	t.Log("a former leader's slot holds nothing back")
	c.AwaitHealthy()
	require.True(t, initrig.Await(func() bool {
		_, err := leader.Command("switchover", "--candidate", "pg2", "--force")
		return err == nil
	}))
	awaitSlot("xmin IS NULL")

	t.Log("a delayed standby")
	standby.AwaitValue("SELECT xmin IS NOT NULL FROM pg_replication_slots WHERE slot_name = 'pg1'", "t")
	editFile(t, leader, `    ssl: "on"\n`, "$0    recovery_min_apply_delay: 1h\n")
	standby.AwaitValue("SELECT active AND xmin IS NULL FROM pg_replication_slots WHERE slot_name = 'pg1'", "t")
}

// TestPrivilegedSmallDisk lets an abandoned slot retain WAL on a disk that other data has partly filled, and then enlarges the
// disk.
func TestPrivilegedSmallDisk(t *testing.T) {
	c := initrig.New(t)
	disk := filepath.Join(c.RootDir, "disk")
	require.NoError(t, os.Mkdir(disk, 0o700))
	require.NoError(t, unix.Mount("tmpfs", disk, "tmpfs", 0, "size=1g,mode=1777"))
	t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
	m := c.Init("pg1", "--data-dir", filepath.Join(disk, "data"), "--set", "ignore_slots=[{name: abandoned}]")
	t.Cleanup(m.Stop) // Kill does not find a server outside the member's directory.
	m.AwaitValue("SHOW max_wal_size", "128MB")
	const limitSQL = "SELECT setting::int BETWEEN %d AND %d FROM pg_settings WHERE name = 'max_slot_wal_keep_size'"
	m.AwaitValue(fmt.Sprintf(limitSQL, 650, 850), "t")
	// While no slot retains much, the limit follows only changes of more than a quarter. The first file is such a change. The
	// second is not, and has to count once a slot approaches the limit.
	require.NoError(t, os.WriteFile(filepath.Join(disk, "ballast1"), make([]byte, 240<<20), 0o600))
	m.AwaitValue(fmt.Sprintf(limitSQL, 450, 600), "t")
	require.NoError(t, os.WriteFile(filepath.Join(disk, "ballast2"), make([]byte, 110<<20), 0o600))

	conn, err := m.Connect(t.Context())
	require.NoError(t, err)
	mustExec(t, conn, "SELECT pg_create_physical_replication_slot('abandoned', true)")
	// writeSegments advances the WAL in the steps between which a checkpoint would start.
	writeSegments := func(n int) {
		for i := range n {
			mustExec(t, conn, "SELECT pg_logical_emit_message(false, '', '')", "SELECT pg_switch_wal()")
			if i%4 == 3 {
				mustExec(t, conn, "CHECKPOINT")
			}
		}
	}
	writeSegments(4)
	require.False(t, hasFinding(t, m, "slot_near_limit"))
	writeSegments(12)
	m.AwaitValue(fmt.Sprintf(limitSQL, 300, 500), "t")
	awaitFinding(t, m, "slot_near_limit", true)
	require.False(t, hasFinding(t, m, "slot_invalidated"))
	writeSegments(48) // This is more than the disk can hold.
	awaitFinding(t, m, "slot_invalidated", true)
	require.False(t, hasFinding(t, m, "machine_resized"))

	require.NoError(t, unix.Mount("", disk, "", unix.MS_REMOUNT, "size=4g"))
	awaitFinding(t, m, "machine_resized", true)
	m.AwaitValue(fmt.Sprintf(limitSQL, 3000, 4000), "t")
	editFile(t, m, `disk: 1024MB`, "disk: 4GB")
	m.AwaitValue("SHOW max_wal_size", "256MB")
	awaitFinding(t, m, "machine_resized", false)
}

// TestMembersOfDifferentSizes checks that each member is sized for itself, until edit-config says otherwise.
func TestMembersOfDifferentSizes(t *testing.T) {
	c := initrig.New(t)
	small, large := c.Init("pg1"), c.Join("pg2", "--memory", "128MB")
	c.AwaitHealthy()
	small.AwaitValue("SHOW shared_buffers", "16MB")
	large.AwaitValue("SHOW shared_buffers", "32MB")
	small.AwaitValue("SHOW wal_compression", "lz4")
	require.False(t, hasFinding(t, small, "settings_rejected"))

	changes := map[string]string{"maintenance_work_mem": "9MB", "max_wal_size": "512MB", "max_slot_wal_keep_size": "-1",
		"hot_standby_feedback": "off", "checkpoint_timeout": "7min"}
	args := []string{"edit-config", "--force", "-p", "shared_buffers=24MB"}
	for name, value := range changes {
		args = append(args, "-p", name+"="+value)
	}
	small.Run(args...)
	for _, m := range c.Members {
		for name, value := range changes {
			m.AwaitValue("SHOW "+name, value)
		}
		m.AwaitValue("SELECT pending_restart FROM pg_settings WHERE name = 'shared_buffers'", "t")
	}

	small.Run("edit-config", "--force", "-p", "maintenance_work_mem=null", "-p", "hot_standby_feedback=null")
	large.AwaitValue("SHOW maintenance_work_mem", "8MB")
	large.AwaitValue("SHOW hot_standby_feedback", "on")
}
