package fencing

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
)

// refusedAdoption is a machine on which a postmaster runs, and whose guard refuses to adopt it.
type refusedAdoption struct {
	Machine
	fence.Client
	err error
}

func (refusedAdoption) FindPostmaster() (int, bool)        { return 7, true }
func (r refusedAdoption) Adopt(context.Context, int) error { return r.err }

type wallClock struct{ sched.Host }

func (wallClock) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, d)
}

// A task can start PostgreSQL between the loop's reading of the guard's state and its search for a postmaster. The warning
// about a failed adoption would then tell the operator to restart a server that is fenced.
func TestOwnPostmasterIsNotReportedAsForeign(t *testing.T) {
	for err, wantWarning := range map[error]bool{fence.ErrRunning: false, errors.New("no pidfd"): true} {
		var log strings.Builder
		r := refusedAdoption{err: err}
		g := &Guard{host: wallClock{}, log: slog.New(slog.NewTextHandler(&log, nil)), machine: r, Client: r}
		require.False(t, g.AdoptForeignPostmaster(t.Context(), postgres.Status{Responding: true}))
		require.Equal(t, wantWarning, strings.Contains(log.String(), "failed to adopt"), log.String())
	}
}
