//go:build linux

package sessions

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// testLeaderLoss drops all packets to and from the leader's machine. The proxies must close every session, because they cannot read
// its state. Each of those may cost one request, and the applications must then recover by themselves.
func (b *testbed) testLeaderLoss(t *testing.T) {
	l := b.startLoad(t, (*application).kept)
	var idle []*pgx.Conn
	for _, app := range b.apps {
		conn, err := app.connect(t, app.kept(driver{}))
		require.NoError(t, err)
		require.NoError(t, commit(t, conn))
		idle = append(idle, conn)
	}

	leader := b.c.AwaitHealthy()
	requireNone(t, l.failures())
	lostAt := time.Now()
	leader.Namespace.SetPlugged(t, false)
	defer leader.Namespace.SetPlugged(t, true)
	l.awaitSuccesses()
	t.Logf("the longest request took %v", l.longestSince(lostAt, b.apps...))
	for i, conn := range idle {
		assert.Error(t, commit(t, conn), "the session on %s that was idle during the failover", b.apps[i].Name)
	}
	leader.Namespace.SetPlugged(t, true)
	leader.AwaitValue("SELECT pg_is_in_recovery()", "t")
	require.NotSame(t, leader, b.c.AwaitHealthy())
	failed := l.finish()
	require.NotEmpty(t, failed, "some requests must have been in flight")
	for _, p := range l.programs {
		own := slices.DeleteFunc(slices.Clone(failed), func(r request) bool { return r.program != p })
		assert.LessOrEqual(t, len(own), cmp.Or(p.driver.poolSize, clientsPerProgram), "more failures than sessions:%s", describe(own))
	}
}

// testFrozenProxy checks that a proxy which never confirms the pause only delays the clients on the other machine.
func (b *testbed) testFrozenProxy(t *testing.T) {
	frozen, other := b.apps[0], b.apps[1]
	l := b.startLoad(t, (*application).kept)
	began := time.Now()
	b.switchover()
	l.awaitSuccesses()
	usual := l.longestSince(began, other)
	requireNone(t, l.failures())

	leader := b.c.AwaitHealthy()
	frozen.Signal(syscall.SIGSTOP)
	defer frozen.Signal(syscall.SIGCONT)
	began = time.Now()
	b.switchover()
	frozen.Signal(syscall.SIGCONT)
	failed := l.finish()
	requireNone(t, slices.DeleteFunc(failed, func(r request) bool { return r.program.app == frozen }))
	longest := l.longestSince(began, other)
	t.Logf("the longest request on %s took %v, and %v without the fault", other.Name, longest, usual)
	// A switchover may take twice as long as the one before it on a busy machine.
	require.Less(t, longest, boundedWait+2*usual)

	// That margin could hide a longer wait, so the wait is also measured by itself, from the pause until the leader goes on. The
	// leader has waited for the frozen proxy once before, to disconnect idle sessions, but it still served the clients then.
	pausedAt, attributes := lastLogEntry(t, other.Member, "paused the sessions for a cutover drain_time=")
	drainTime, _, _ := strings.Cut(attributes, " ")
	draining, err := time.ParseDuration(drainTime)
	require.NoError(t, err)
	gaveUpAt, _ := lastLogEntry(t, leader, "a proxy has not confirmed its pause")
	require.WithinRange(t, gaveUpAt, began.Add(boundedWait), pausedAt.Add(-draining).Add(boundedWait+boundedWait/10))
}

// lastLogEntry returns the time of the last entry that starts with prefix, and the rest of its line.
func lastLogEntry(t *testing.T, m *initrig.Member, prefix string) (at time.Time, rest string) {
	t.Helper()
	entries := regexp.MustCompile(`(?m)^(\S+ \S+) \w+: `+regexp.QuoteMeta(prefix)+`(.*)`).FindAllStringSubmatch(m.Log(), -1)
	require.NotEmpty(t, entries, "%s has not logged %q", m.Name, prefix)
	last := entries[len(entries)-1]
	at, err := time.ParseInLocation("2006-01-02 15:04:05,000", last[1], time.Local)
	require.NoError(t, err)
	return at, last[2]
}

// testKilledProxy kills the proxies under load. No acknowledged commit may be lost, and a new proxy must be able to use the same
// addresses, although the Unix socket is left behind.
func (b *testbed) testKilledProxy(t *testing.T) {
	l := b.startLoad(t, (*application).kept)
	for range 3 {
		for _, app := range b.apps {
			app.Signal(syscall.SIGKILL)
			app.Wait()
			app.startProxy(t)
			app.awaitCommit(t, app.kept(driver{useSocket: true}))
		}
		l.awaitSuccesses()
	}
	require.NotEmpty(t, l.finish(), "some requests must have been in flight")
}
