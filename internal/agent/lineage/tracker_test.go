package lineage

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/agent/fencing"
	"github.com/pgregent/pgregent/internal/agent/pgserver"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// trackerOf returns a Tracker with an empty state, for a running server with the given status.
func trackerOf(t *testing.T, status postgres.Status) *Tracker {
	p := &Tracker{log: slog.New(slog.DiscardHandler), disk: stateDisk(t.TempDir()), server: &pgserver.Server{Status: status},
		guard: &fencing.Guard{State: fence.State{Nonce: "g", Postmaster: fence.Postmaster{Running: true, PID: 7}}}}
	require.NoError(t, p.Open())
	return p
}

// stateDisk stores files in a directory.
type stateDisk string

func (d stateDisk) Load(name string) ([]byte, error) {
	return os.ReadFile(filepath.Join(string(d), name))
}

func (d stateDisk) Save(_ context.Context, name string, b []byte) error {
	return os.WriteFile(filepath.Join(string(d), name), b, 0o600)
}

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
			p := trackerOf(t, at(replica(stayed), 50))
			require.NoError(t, p.RecordIntent(PromotionIntent{Epoch: 2, ID: "2-b/s",
				From: wal.Position{Timeline: 1, LSN: 50}}))
			c.guard.Nonce = "g"
			p.server.Status = c.server
			p.guard.State = c.guard
			p.walEnd = c.walEnd
			p.Promotions = c.known
			if c.other {
				p.guard.Postmaster.PID++
			}
			p.ResolveIntent()
			disk, err := loadState(p.disk)
			require.NoError(t, err)
			require.Equal(t, p.Intent, disk.Intent)
			require.Equal(t, c.want == kept, p.Intent != nil)
			require.Equal(t, c.want == recorded, p.includesPromotion("2-b/s"))
			require.Equal(t, c.want == recorded, disk.includesPromotion("2-b/s"))
		})
	}
}

// After a manual restore, the state may name a promotion that the WAL lacks. This node's unobserved promotion to the
// same number is not mistaken for it.
func TestIntentForgetsLaterPromotions(t *testing.T) {
	p := trackerOf(t, postgres.Status{Responding: true, Role: postgres.RoleReplica, Timeline: 2,
		History: wal.History{Tip: 2, Switches: []wal.Switch{{Timeline: 1, LSN: 20}}}, Received: 50})
	p.Promotions = []cluster.Promotion{{Timeline: 2, LSN: 20, ID: "1-a/s"}, {Timeline: 3, LSN: 70, ID: "3-c/s"}}
	require.NoError(t, p.RecordIntent(PromotionIntent{Epoch: 5, ID: "5-b/s", From: wal.Position{Timeline: 2, LSN: 50}}))
	require.Equal(t, []cluster.Promotion{{Timeline: 2, LSN: 20, ID: "1-a/s"}}, p.Promotions)
	promotion, ok := p.intendedPromotion(wal.History{Tip: 3,
		Switches: []wal.Switch{{Timeline: 1, LSN: 20}, {Timeline: 2, LSN: 50}}})
	require.True(t, ok)
	require.Equal(t, cluster.Promotion{Timeline: 3, LSN: 50, ID: "5-b/s"}, promotion)
}

// The start LSN of this node's promotion comes from the timeline history, not from the intent.
func TestLearnOwnPromotion(t *testing.T) {
	p := trackerOf(t, postgres.Status{Responding: true, Role: postgres.RolePrimary, Timeline: 3})
	p.Intent = &PromotionIntent{Epoch: 5, ID: "5-b/s", From: wal.Position{Timeline: 1, LSN: 40}}
	p.recordOwnPromotion()
	require.NotNil(t, p.Intent, "its history is not known yet")
	p.server.History = wal.History{Tip: 3, Switches: []wal.Switch{{Timeline: 1, LSN: 50}, {Timeline: 2, LSN: 90}}}
	p.recordOwnPromotion()
	require.Nil(t, p.Intent)
	require.Equal(t, []cluster.Promotion{{Timeline: 3, LSN: 90, ID: "5-b/s"}}, p.Promotions)
}

// Data that counts as recovered manually needs no failsafe votes in an empty DCS, so a former leader must never count.
func TestRecoveredManually(t *testing.T) {
	const onTimeline2 = `{"flushed":{"primary":"a","members":{"a":{"timeline":2,"lsn":"0/64"}}}}`
	stopped := func(state postgres.ControlState, tip wal.Timeline) *Tracker {
		return trackerOf(t, postgres.Status{Control: postgres.Control{State: state, TimelineHistory: wal.History{Tip: tip}}})
	}
	require.True(t, stopped(postgres.ControlShutDown, 3).RecoveredManually(onTimeline2))
	require.False(t, stopped(postgres.ControlShutDown, 2).RecoveredManually(onTimeline2), "a former leader")
	require.False(t, stopped(postgres.ControlShutDown, 3).RecoveredManually(""), "the last timeline is unknown")
	require.False(t, stopped(postgres.ControlShutDownInRecovery, 3).RecoveredManually(onTimeline2), "a later leader's replica")

	recorded := stopped(postgres.ControlShutDown, 3)
	require.NoError(t, recorded.RecordManualPromotion("manual"))
	require.True(t, recorded.RecoveredManually(onTimeline2), "the acquisition failed and is repeated")
	require.False(t, recorded.RecoveredManually(`{"promotion":{"timeline":3,"id":"manual"}}`), "it has been the leader since")

	promoted := stopped(postgres.ControlShutDown, 3)
	promoted.Intent = &PromotionIntent{ID: "own"}
	require.False(t, promoted.RecoveredManually(onTimeline2), "a promotion that the agent did not see complete")
	promoted.Intent = nil
	promoted.addPromotion(cluster.Promotion{Timeline: 3, ID: "own"})
	require.False(t, promoted.RecoveredManually(onTimeline2), "a promotion that is missing from the saved metadata")
}
