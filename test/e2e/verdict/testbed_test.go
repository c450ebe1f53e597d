package verdict

import (
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// testbed is a cluster of three members with a WAL archive and an application. It serves one subtest after another.
type testbed struct {
	*initrig.Cluster
	t       sharedT
	leader  *initrig.Member // according to the last check
	configs map[*initrig.Member][]byte

	lastID       int
	acknowledged map[string][]int // by database

	// The remaining fields belong to the current condition.
	condition   condition
	firstLeader *initrig.Member
	standbys    []*initrig.Member
	sessions    []*pgx.Conn
	suspended   []*os.Process
	repaired    bool
	lastReport  string
}

// sharedT reports failures to the current subtest, but postpones cleanup until the testbed is destroyed.
type sharedT struct {
	testing.TB
	cleanups []func()
}

func (t *sharedT) Cleanup(f func()) { t.cleanups = append(t.cleanups, f) }

// newTestbed returns a testbed without members.
func newTestbed(t *testing.T) *testbed {
	b := &testbed{configs: map[*initrig.Member][]byte{}, acknowledged: map[string][]int{}}
	b.t.TB = t
	b.Cluster = initrig.New(&b.t)
	return b
}

func (b *testbed) create(t *testing.T) {
	var options []string
	for _, p := range []string{"archive_mode=on", "max_connections=30", "max_prepared_transactions=2", "wal_level=logical"} {
		options = append(options, "--set", "postgresql.parameters."+p)
	}
	b.useLocalesOf("pg1")
	b.leader = b.Init("pg1", options...)
	for _, name := range []string{"pg2", "pg3"} {
		b.useLocalesOf(name)
		b.Join(name)
	}
	b.admitTestUser()
	require.NoError(t, steps(
		shell(leader, "mkdir $ARCHIVE"),
		configure(everyone, "postgresql.parameters.archive_command", "cp %p "+b.archiveDir()+"/%f"),
		shell(everyone, installLocale),
		sql(leader, "CREATE USER app PASSWORD 'secret'", "CREATE DATABASE shop TEMPLATE template0 LOCALE 'fo_FO.utf8'"),
		sql(leader, schema...),
		shopSQL(leader, schema...),
	)(b))
	for _, m := range b.Members {
		config, err := os.ReadFile(m.Config)
		require.NoError(t, err)
		b.configs[m] = config
	}
	require.NoError(t, b.awaitOK(), "a new cluster")
}

// admitTestUser lets steps use peer authentication.
func (b *testbed) admitTestUser() {
	account, err := user.Current()
	require.NoError(b.t, err)
	if account.Username != b.Superuser {
		b.Exec("CREATE USER " + pgx.Identifier{account.Username}.Sanitize() + " SUPERUSER")
	}
}

// installLocale gives a member its own copy of the locale of the database shop.
const installLocale = "mkdir -p $LOCALES && cp -rT /usr/lib/locale/C.utf8 $LOCALES/fo_FO.utf8"

// useLocalesOf selects the locales of the member that is started next.
func (b *testbed) useLocalesOf(name string) { b.t.Setenv("LOCPATH", b.localeDir(name)) }

func (b *testbed) localeDir(name string) string { return filepath.Join(b.RootDir, "locales", name) }
func (b *testbed) archiveDir() string           { return filepath.Join(b.RootDir, "archive") }

// begin assigns the members' roles for a condition.
func (b *testbed) begin(t *testing.T, c condition) {
	b.t.TB = t
	b.condition = c
	b.repaired = false
	b.leader = b.AwaitHealthy()
	b.firstLeader = b.leader
	b.standbys = b.allBut(b.leader)
	require.NoError(t, b.awaitOK(), "before the condition")
	require.NoError(t, retry(commitTimeout, retryInterval, b.commitEverywhere), "before the condition")
	b.lastReport = ""
	t.Logf("injecting; the leader is %s and the standby %s", b.leader.Name, b.standbys[0].Name)
}

// reset removes what is left of a condition that has been judged.
func (b *testbed) reset() error {
	b.t.Log("the verdict was right; resetting the cluster")
	b.condition.deep = false
	b.condition.accepted = ""
	if err := steps(resumeProcesses, closeSessions, start(everyone))(b); err != nil {
		return err
	}
	if !b.repaired && b.condition.repair != nil {
		b.check() // The leader has changed.
		if err := steps(awaitSessions(everyone), b.condition.repair)(b); err != nil {
			return err
		}
	}
	return b.awaitOK()
}

func (b *testbed) destroy(t *testing.T) {
	b.t.TB = t
	_ = closeSessions(b)
	for _, cleanup := range slices.Backward(b.t.cleanups) {
		cleanup()
	}
}

// member returns the member of that name, or nil.
func (b *testbed) member(name string) *initrig.Member {
	for _, m := range b.Members {
		if m.Name == name {
			return m
		}
	}
	return nil
}

func (b *testbed) allBut(excluded *initrig.Member) []*initrig.Member {
	return slices.DeleteFunc(slices.Clone(b.Members), func(m *initrig.Member) bool { return m == excluded })
}
