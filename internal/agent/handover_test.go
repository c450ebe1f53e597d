package agent_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/fakepg"
	"github.com/pgregent/pgregent/internal/fencetest"
)

// lingering is a guard whose server leaves an archiver running after a shutdown, until an immediate stop.
type lingering struct {
	*fencetest.Guard
	archiver atomic.Bool
}

func (g *lingering) Retire(ctx context.Context, epoch uint64) (fence.Proof, error) {
	if _, err := g.Guard.Retire(ctx, epoch); err != nil {
		return "", err
	}
	g.archiver.Store(true)
	return fence.ProofShutdown, nil
}

func (g *lingering) Stop(ctx context.Context, mode fence.Mode) error {
	if g.archiver.Load() && mode == fence.ModeFast {
		<-ctx.Done()
		return ctx.Err()
	}
	g.archiver.Store(false)
	return g.Guard.Stop(ctx, mode)
}

// A lost release is retried immediately, without waiting for the archiver to exit.
func TestLostReleaseIsSentAgain(t *testing.T) {
	for name, fault := range map[string]memory.Fault{"request": memory.LoseRequest, "reply": memory.LoseReply,
		"refused": memory.Refuse} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBubble(t)
				defer b.stop()
				fakepg.Connect(map[string]*fakepg.Fake{"a": b.make("a"), "b": b.make("b")})
				for _, name := range []string{"a", "b"} {
					b.nodes[name].guarded = &lingering{Guard: b.nodes[name].guard}
					b.start(name)
				}
				b.until("healthy", 20*time.Second, b.healthy)
				old := b.leader()
				old.scripts.set(func(s *bubbleScripts) {
					s.beforeStop = func(context.Context) error {
						// Let the cycle publish, so that the next transaction is the release.
						<-time.After(50 * time.Millisecond)
						old.store.Inject(fault, 1, dcs.CallCommit)
						return nil
					}
				})
				other := b.replica()
				b.ask(old.name, other.name)
				took := b.until("the other member is the leader", time.Minute, func() bool { return b.leader() == other })
				require.Less(t, took, 2*time.Second)
				old.scripts.set(func(s *bubbleScripts) { s.beforeStop = nil })
				b.until("healthy", time.Minute, b.healthy)
			})
		})
	}
}
