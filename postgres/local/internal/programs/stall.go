package programs

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
)

// cancelWhenStalled calls end if a process group makes almost no progress for timeout. A copy has no predictable
// duration, but it always transfers data. If dir is set, its growth counts as progress too, because the program may be
// waiting for a backup server that writes there.
func cancelWhenStalled(ctx context.Context, end context.CancelCauseFunc, group int, dir string, timeout time.Duration) {
	if timeout <= 0 {
		return
	}
	tick := time.Tick(timeout / 10)
	last, ok := pgproc.ProcessGroupIOBytes(group)
	for at := time.Now(); ok; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		var now uint64
		now, ok = pgproc.ProcessGroupIOBytes(group)
		if dir != "" {
			now += fsutil.TreeSize(dir)
			for external := range datadir.ExternalLinkTargets(dir) {
				now += fsutil.TreeSize(external)
			}
		}
		if now < last || now-last >= uint64(timeout.Seconds()*pgproc.MinProgressRate) {
			last, at = now, time.Now()
		}
		if time.Since(at) >= timeout {
			end(fmt.Errorf("no progress for %v", timeout))
			return
		}
	}
}

// MonitorRemoteProgram is a backrest.Monitor that applies RemoteStallTimeout.
func (r *Runner) MonitorRemoteProgram(ctx context.Context, terminate context.CancelCauseFunc, group int) {
	cancelWhenStalled(ctx, terminate, group, "", r.RemoteStallTimeout)
}
