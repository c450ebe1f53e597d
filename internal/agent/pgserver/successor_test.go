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
