package agent_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/postgres"
)

// signalRecorder adds the StandbySignal capability to a fake.
type signalRecorder struct {
	*fakepg.Fake
	removed bool
}

func (s *signalRecorder) Capabilities() postgres.Capabilities {
	caps := s.Fake.Capabilities()
	caps.StandbySignal = s
	return caps
}

func (s *signalRecorder) SetStandbySignal(_ context.Context, present bool) error {
	s.removed = s.removed || !present
	s.UpdateState(func(state *fakepg.FakeState) { state.HasStandbySignal = present })
	return nil
}

// Only the primary that stops last, and only in a Pod, gives up the protection against manual starts (hazard A17).
func TestStandbySignalAfterShutdown(t *testing.T) {
	for name, tc := range map[string]struct{ isInPod, primaryStopsLast, removed bool }{
		"last primary in a Pod":      {true, true, true},
		"primary with a successor":   {true, false, false},
		"last primary outside a Pod": {false, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBubble(t)
				defer b.stop()
				b.join("a", "b")
				signals := map[*bubbleNode]*signalRecorder{}
				for _, name := range []string{"a", "b"} {
					n := b.nodes[name]
					signals[n] = &signalRecorder{Fake: n.fake}
					n.control, n.isInPod = signals[n], tc.isInPod
					b.start(name)
				}
				b.until("healthy", time.Minute, b.healthy)
				stop := func(n *bubbleNode) {
					n.cancel()
					require.NoError(t, <-n.done)
					delete(b.nodes, n.name)
				}
				primary, replica := b.leader(), b.others()[0]
				if tc.primaryStopsLast {
					stop(replica)
					require.False(t, signals[replica].removed)
				}
				stop(primary)
				require.Equal(t, tc.removed, signals[primary].removed)
			})
		})
	}
}
