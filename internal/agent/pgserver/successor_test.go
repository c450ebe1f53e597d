package pgserver

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// backloggedPrimary is a primary whose standby b has a backlog of WAL to replay. Like PostgreSQL, the standby reports its
// position when it has received WAL, when it has replayed everything, and every reportInterval.
type backloggedPrimary struct {
	postgres.Controller
	writeRate, replayRate float64 // bytes per second
	reportInterval        time.Duration

	began, reportedAt time.Time
	sender            postgres.Walsender
	checkpoints       int
}

func (*backloggedPrimary) Capabilities() postgres.Capabilities { return postgres.Capabilities{} }

func (p *backloggedPrimary) Checkpoint(context.Context) error {
	p.checkpoints++
	return nil
}

func (p *backloggedPrimary) Observe(context.Context) postgres.Status {
	const start, backlog, checkpointSize = 0x3000028, 60 << 20, 120
	elapsed := time.Since(p.began).Seconds()
	current := start + backlog + wal.LSN(elapsed*p.writeRate) + wal.LSN(p.checkpoints*checkpointSize)
	replayed := min(start+wal.LSN(elapsed*p.replayRate), current)
	if current != p.sender.Flushed || replayed == current || time.Since(p.reportedAt) >= p.reportInterval {
		p.sender = postgres.Walsender{ApplicationName: "b", Flushed: current, Replayed: replayed}
		p.reportedAt = time.Now()
	}
	return postgres.Status{Current: current, Walsenders: []postgres.Walsender{p.sender}}
}

func TestAwaitCandidateCatchUp(t *testing.T) {
	const mb = 1 << 20
	for name, tc := range map[string]struct {
		primary     backloggedPrimary
		refusal     string
		checkpoints int // the most that may be run
	}{
		"idle primary":           {backloggedPrimary{replayRate: mb, reportInterval: 10 * time.Second}, "", 12},
		"no periodic reports":    {backloggedPrimary{replayRate: mb, reportInterval: time.Hour}, "", 12},
		"busy primary":           {backloggedPrimary{writeRate: mb, replayRate: 3 * mb}, "", 0},
		"blocked, idle primary":  {backloggedPrimary{reportInterval: 10 * time.Second}, "block replay", 1},
		"blocked, busy primary":  {backloggedPrimary{writeRate: mb}, "block replay", 0},
		"slower than the writes": {backloggedPrimary{writeRate: 2 * mb, replayRate: mb}, "reduce the write load", 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc.primary.began = time.Now()
				env := component.Env{Host: sched.New(dcs.ProcessClock())}
				s := New(env, &dcsstate.Store{}, nil, NewController(env, &tc.primary), nil)
				var err error
				env.Host.Do(func() { err = s.AwaitCandidateCatchUp(t.Context(), "b", func(string) {}) })
				if tc.refusal == "" {
					require.NoError(t, err)
				} else {
					require.ErrorContains(t, err, tc.refusal)
				}
				require.LessOrEqual(t, tc.primary.checkpoints, tc.checkpoints)
			})
		})
	}
}

// stuckPrimary is a primary whose standby b replays nothing. The end of its WAL moves from p.first to p.last at the time p.at.
type stuckPrimary struct {
	backloggedPrimary
	first, last wal.LSN
	at          time.Time
}

func (p *stuckPrimary) Observe(context.Context) postgres.Status {
	sender := postgres.Walsender{ApplicationName: "b", Flushed: p.first, Replayed: 0x5280A70}
	if time.Now().After(p.at) {
		sender.Flushed = p.last
	}
	return postgres.Status{Current: sender.Flushed, Walsenders: []postgres.Walsender{sender}}
}

// Replay cannot reach a receive position that lies inside a record, but a page boundary need not lie inside one.
func TestAwaitCandidateReplayAtPageBoundary(t *testing.T) {
	for name, tc := range map[string]struct {
		first, last wal.LSN
		isBehind    bool
	}{
		"all is replayed":               {0x5280A70, 0x5280A70, false},
		"the last record is incomplete": {0x5282000, 0x5282000, false},
		"the rest follows at once":      {0x5282000, 0x5282028, true},
		"more than one record":          {0x5382000, 0x5382000, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			env := component.Env{Host: sched.New(dcs.ProcessClock())}
			primary := &stuckPrimary{first: tc.first, last: tc.last, at: time.Now().Add(200 * time.Millisecond)}
			s := New(env, &dcsstate.Store{}, nil, NewController(env, primary), nil)
			var err error
			env.Host.Do(func() { err = s.AwaitCandidateReplay(t.Context(), "b") })
			require.Equal(t, tc.isBehind, err != nil, "%s: %v", name, err)
		})
	}
}
