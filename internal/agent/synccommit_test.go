package agent_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// Settings that keep commits from waiting despite synchronous_mode are reported.
func TestCommitsThatDoNotWaitAreShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timing = `{"ttl":8,"loop_wait":2,"retry_timeout":3,`
		b := newBubble(t, "a", "b")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		l := b.leader()
		shown := func() bool { return l.says("synchronous_commit is local in the settings") }
		const lowered = `"postgresql":{"parameters":{"synchronous_commit":"local"}}}`
		b.writeConfig(timing + `"synchronous_mode":true,` + lowered)
		b.until("it is shown", 10*time.Second, shown)
		b.writeConfig(timing + `"synchronous_mode":true}`)
		b.until("it is over", 10*time.Second, func() bool { return !shown() })
		b.writeConfig(timing + `"synchronous_mode":true,` + lowered)
		b.until("it is shown again", 10*time.Second, shown)
		b.writeConfig(timing + lowered)
		b.until("nothing was promised", 10*time.Second, func() bool { return !shown() })

		b.writeConfig(timing + `"synchronous_mode":true}`)
		l.fake.Update(func(s *postgrestest.FakeState) { s.SyncCommit = "off" }) // as after ALTER SYSTEM
		b.until("what is in force counts", 10*time.Second, func() bool {
			m, _ := l.node.Report().Cluster.Member(l.name)
			return m.Unwaited && l.says("synchronous_commit is off on this server")
		})
		l.fake.Update(func(s *postgrestest.FakeState) { s.SyncCommit = "on" })
		b.until("it is over", 10*time.Second, func() bool {
			m, _ := l.node.Report().Cluster.Member(l.name)
			return !m.Unwaited && !l.says("synchronous_commit is off on this server")
		})

		require.NotContains(t, l.node.Report().Counters, "commit_waits_cancelled_total")
		l.fake.Update(func(s *postgrestest.FakeState) { s.CancelledWaits = 3 })
		b.until("cancelled waits are counted", 10*time.Second, func() bool {
			return l.node.Report().Counters["commit_waits_cancelled_total"] == 3
		})
	})
}
