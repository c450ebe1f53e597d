package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// at returns s with the given received position.
func at(s postgres.Status, lsn wal.LSN) postgres.Status {
	s.Received = lsn
	return s
}

// Before the server streams from another member, an intent is kept if its promotion may still happen or may have
// happened unobserved, recorded if it did happen, and dropped otherwise (hazard B10).
func TestSettleIntent(t *testing.T) {
	started := time.Unix(1000, 0)
	stayed, moved := wal.History{Tip: 1}, wal.History{Tip: 2, Switches: []wal.Switch{{Timeline: 1, LSN: 50}}}
	replica := func(h wal.History) postgres.Status {
		return postgres.Status{Responding: true, Role: postgres.RoleReplica, Timeline: h.Tip, History: h,
			PostmasterStart: started,
			Control:         postgres.Control{TimelineHistory: h}}
	}
	stopped := func(h wal.History) postgres.Status {
		return postgres.Status{Control: postgres.Control{TimelineHistory: h}}
	}
	runs := fence.Postmaster{Running: true, PID: 7}
	allowed, foreign := runs, runs
	allowed.Primary, foreign.Adopted = true, true
	const kept, forgotten, recorded = "kept", "forgotten", "recorded"
	for _, c := range []struct {
		what   string
		server postgres.Status
		guard  fence.State
		walEnd wal.Position
		known  []cluster.Promotion
		other  bool // the postmaster is not the one to be promoted
		want   string
	}{
		{"replica whose promotion the guard never allowed", replica(stayed), fence.State{Postmaster: runs},
			wal.Position{}, nil, false, forgotten},
		{"promotion allowed and possibly pending", replica(stayed), fence.State{Postmaster: allowed},
			wal.Position{}, nil, false, kept},
		{"another postmaster, which has not read all of its WAL", replica(stayed), fence.State{Postmaster: runs},
			wal.Position{}, nil, true, kept},
		{"another postmaster, on the promotion's timeline", replica(moved), fence.State{Postmaster: runs},
			wal.Position{}, nil, true, recorded},
		{"started manually", replica(moved), fence.State{Postmaster: foreign}, wal.Position{}, nil, true, kept},
		{"unresponsive", stopped(stayed), fence.State{Postmaster: runs}, wal.Position{}, nil, false, kept},
		{"stopped, its WAL not read", stopped(stayed), fence.State{}, wal.Position{}, nil, false, kept},
		{"stopped, WAL extends beyond pg_control", stopped(stayed), fence.State{},
			wal.Position{Timeline: 2, LSN: 60}, nil, false, kept},
		{"stopped, its WAL ends before", stopped(stayed), fence.State{}, wal.Position{Timeline: 1, LSN: 50}, nil, false,
			forgotten},
		{"stopped, orphans are left", stopped(stayed), fence.State{Orphans: 1}, wal.Position{Timeline: 1, LSN: 50}, nil,
			false, kept},
		{"stopped, promoted", stopped(moved), fence.State{}, wal.Position{}, nil, false, recorded},
		{"stopped, on another member's timeline", stopped(moved), fence.State{}, wal.Position{},
			[]cluster.Promotion{{Timeline: 2, LSN: 50, ID: "3-c/s"}}, false, forgotten},
	} {
		t.Run(c.what, func(t *testing.T) {
			dir := dirDisk{state: t.TempDir()}
			s, err := loadState(dir)
			require.NoError(t, err)
			n := bare(t, Config{})
			n.lineage.state, n.server.Status, n.guard.State = s, at(replica(stayed), 50),
				fence.State{Nonce: "g", Postmaster: runs}
			task := &task{}
			n.tasks.Current = task
			require.NoError(t, n.intends(t, task, intent{Epoch: 2, ID: "2-b/s",
				From: wal.Position{Timeline: 1, LSN: 50}}))
			c.guard.Nonce = "g"
			if n.server.Status, n.guard.State, n.lineage.end, s.Promotions = c.server, c.guard, c.walEnd,
				c.known; c.other {
				n.guard.Postmaster.PID++
			}
			n.lineage.settleIntent()
			disk, err := loadState(dir)
			require.NoError(t, err)
			require.Equal(t, s.Intent, disk.Intent)
			require.Equal(t, c.want == kept, s.Intent != nil)
			require.Equal(t, c.want == recorded, s.promoted("2-b/s"))
			require.Equal(t, c.want == recorded, disk.promoted("2-b/s"))
		})
	}
}

// A replaced task records no intent.
func TestReplacedPromotionIntendsNothing(t *testing.T) {
	s, err := loadState(dirDisk{state: t.TempDir()})
	require.NoError(t, err)
	n := bare(t, Config{})
	n.lineage.state, n.tasks.Current = s, &task{}
	require.ErrorIs(t, n.intends(t, &task{}, intent{ID: "2-b/s"}), errReplaced)
	require.Nil(t, s.Intent)
}

// intending returns a node with a current task that is ready for recordIntent.
func intending(t *testing.T, status postgres.Status) (*Node, *task) {
	s, err := loadState(dirDisk{state: t.TempDir()})
	require.NoError(t, err)
	n := bare(t, Config{})
	n.lineage.state, n.server.Status, n.tasks.Current = s, status, &task{}
	n.guard.State = fence.State{Nonce: "g", Postmaster: fence.Postmaster{Running: true, PID: 7}}
	return n, n.tasks.Current
}

// A server whose position changed while pre_promote ran is not promoted, because its WAL was never compared.
func TestMovedSinceItWasDecided(t *testing.T) {
	one, two := wal.History{Tip: 1}, wal.History{Tip: 2, Switches: []wal.Switch{{Timeline: 1, LSN: 50}}}
	running := func(h wal.History, lsn wal.LSN) postgres.Status {
		return postgres.Status{Responding: true, Role: postgres.RoleReplica, Timeline: h.Tip, History: h, Received: lsn}
	}
	decided := intent{Epoch: 2, ID: "2-b/s", From: wal.Position{Timeline: 1, LSN: 50}}
	for what, c := range map[string]struct {
		server postgres.Status
		moved  bool
	}{
		"same position":    {running(one, 50), false},
		"further":          {running(one, 60), true},
		"another timeline": {running(two, 50), true},
		"unresponsive":     {postgres.Status{Control: postgres.Control{TimelineHistory: one}}, true},
		"primary": {postgres.Status{Responding: true, Role: postgres.RolePrimary, Timeline: 1, History: one,
			Current: 50}, true},
	} {
		t.Run(what, func(t *testing.T) {
			n, task := intending(t, c.server)
			err := n.intends(t, task, decided)
			if c.moved {
				require.ErrorIs(t, err, errMoved)
				require.Nil(t, n.lineage.Intent)
				return
			}
			require.NoError(t, err)
			require.Equal(t, decided.From, n.lineage.Intent.From)
		})
	}
}

// After a manual restore, the state may name a promotion that the WAL lacks. This node's unobserved promotion to the
// same number is not mistaken for it.
func TestIntentForgetsLaterPromotions(t *testing.T) {
	n, task := intending(t, postgres.Status{Responding: true, Role: postgres.RoleReplica, Timeline: 2,
		History: wal.History{Tip: 2, Switches: []wal.Switch{{Timeline: 1, LSN: 20}}}, Received: 50})
	n.lineage.Promotions = []cluster.Promotion{{Timeline: 2, LSN: 20, ID: "1-a/s"}, {Timeline: 3, LSN: 70, ID: "3-c/s"}}
	require.NoError(t, n.intends(t, task, intent{Epoch: 5, ID: "5-b/s", From: wal.Position{Timeline: 2, LSN: 50}}))
	require.Equal(t, []cluster.Promotion{{Timeline: 2, LSN: 20, ID: "1-a/s"}}, n.lineage.Promotions)
	p, ok := n.lineage.intended(wal.History{Tip: 3,
		Switches: []wal.Switch{{Timeline: 1, LSN: 20}, {Timeline: 2, LSN: 50}}})
	require.True(t, ok)
	require.Equal(t, cluster.Promotion{Timeline: 3, LSN: 50, ID: "5-b/s"}, p)
}

// The start LSN of this node's promotion comes from the timeline history, not from the intent.
func TestLearnOwnPromotion(t *testing.T) {
	n, _ := intending(t, postgres.Status{Responding: true, Role: postgres.RolePrimary, Timeline: 3})
	n.lineage.Intent = &intent{Epoch: 5, ID: "5-b/s", From: wal.Position{Timeline: 1, LSN: 40}}
	n.lineage.learnOwn()
	require.NotNil(t, n.lineage.Intent, "its history is not known yet")
	n.server.History = wal.History{Tip: 3, Switches: []wal.Switch{{Timeline: 1, LSN: 50}, {Timeline: 2, LSN: 90}}}
	n.lineage.learnOwn()
	require.Nil(t, n.lineage.Intent)
	require.Equal(t, []cluster.Promotion{{Timeline: 3, LSN: 90, ID: "5-b/s"}}, n.lineage.Promotions)
}
