package proxy

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLoginsAreAdmittedInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRouter(t.Context(), Primary, Config{Log: slog.New(slog.DiscardHandler)})
		r.setTopology(ledBy(Server{Name: "pg1", Address: "pg1:5432"}))
		type login struct {
			number int
			*session
		}
		admitted := make(chan login, 100)
		arrive := func(number int) {
			go func() {
				req := request{deadline: time.Now().Add(maxLoginTurn / 2)}
				admitNext, err := r.awaitAdmission(context.Background(), &req)
				require.NoError(t, err)
				s, err := r.await(context.Background(), req)
				require.NoError(t, err, "the wait for a turn does not count as a wait for a server")
				s.callAfterLogin(admitNext)
				admitted <- login{number, s}
			}()
			synctest.Wait()
		}
		for i := range 2*concurrentLogins + 2 {
			arrive(i)
		}
		require.Len(t, admitted, concurrentLogins)
		require.Equal(t, concurrentLogins+2, r.snapshot().Held)

		finished, abandoned := <-admitted, <-admitted
		for range loginResponses {
			finished.traffic.record(true, 10)
			finished.traffic.record(false, 10)
			finished.traffic.record(false, 10)
		}
		synctest.Wait()
		r.release(abandoned.session)
		synctest.Wait()
		require.Len(t, admitted, concurrentLogins)
		for want := 2; len(admitted) > 0; want++ {
			require.Equal(t, want, (<-admitted).number)
		}

		<-time.After(maxLoginTurn) // The others stall.
		synctest.Wait()
		require.Len(t, admitted, concurrentLogins)

		<-time.After(surgeDuration)
		for i := range 2 * concurrentLogins {
			arrive(i)
		}
		require.Len(t, admitted, 3*concurrentLogins)
	})
}

func TestWaitingClientsLeaveAFormerLeaderFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pg1 := ledBy(Server{Name: "pg1", Address: "pg1:5432"})
		r := newRouter(t.Context(), Primary, Config{Log: slog.New(slog.DiscardHandler)})
		r.setTopology(pg1)
		var idle []*session
		for range 2 * concurrentLogins {
			idle = append(idle, establishSession(t, r, netip.Addr{}))
		}
		waiting := establishSession(t, r, netip.Addr{})
		require.True(t, waiting.traffic.record(true, 10))

		r.setTopology(Topology{Term: "2", Leader: "pg2"})
		require.Error(t, waiting.ctx.Err())
		require.NoError(t, idle[0].ctx.Err())
		require.False(t, idle[1].traffic.record(true, 10), "no request may reach a former leader")

		r.setTopology(pg1)
		later := establishSession(t, r, netip.Addr{})
		require.False(t, idle[2].traffic.record(true, 10), "the server may have been rewound")
		<-time.After(headStart)
		synctest.Wait()
		for _, s := range idle {
			require.Error(t, s.ctx.Err())
		}
		require.NoError(t, later.ctx.Err())
	})
}
