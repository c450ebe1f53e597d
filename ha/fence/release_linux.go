package fence

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/core/fencerules"
	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// releaseTimeout limits the Options.Release program. It is shorter than idleExitTimeout, so the guard outlives it.
const releaseTimeout = 20 * time.Second

// startReleaseProgram starts the program that releases the lease. If it fails, the lease expires.
//
// The program is started from a dedicated thread, because children of the main thread are treated as PostgreSQL's
// orphans and killed.
func (g *guard) startReleaseProgram(e fencerules.ReleaseLease) {
	o, ended := g.options, ClosedEpoch{Nonce: g.state.Nonce, Epoch: e.Epoch, Proof: string(e.Proof)}
	go func() {
		runtime.LockOSThread()
		dropAmbientCapabilities()
		logError := func(what string, err error) {
			fmt.Fprintf(os.Stderr, "%s guard: %s: %v\n", time.Now().Format(time.RFC3339), what, err)
		}
		payload, err := json.Marshal(ended)
		if err != nil {
			logError("failed to encode the closed epoch; the lease will expire", err)
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
		defer cancel()
		c := exec.CommandContext(ctx, o.Release.Args[0], o.Release.Args[1:]...)
		c.Env = append(append(os.Environ(), o.Release.Env...), closedEpochEnv+"="+string(payload))
		c.Dir = cmp.Or(o.Release.Dir, "/")
		c.Stdout, c.Stderr = os.Stderr, os.Stderr
		c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		if err = c.Start(); err == nil {
			g.releaserPID.Store(int64(c.Process.Pid))
			err = c.Wait()
			g.releaserPID.Store(0)
		}
		if err != nil {
			logError("failed to release the lease; it will expire", err)
		}
	}()
}

// descendantsExceptReleaseProgram returns the descendants of the given processes, except the Options.Release program.
func (g *guard) descendantsExceptReleaseProgram(roots ...int) []int {
	return slices.DeleteFunc(osproc.ReadTree().Descendants(roots...), func(pid int) bool { return int64(pid) == g.releaserPID.Load() })
}
