package rest

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	public "github.com/pgregent/pgregent/ha/rest"
)

// watchHeartbeats returns the notifications of a watch, and its result.
func watchHeartbeats(t *testing.T, url string, overdueAfter time.Duration) (onTime <-chan bool, result <-chan error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	changes, done := make(chan bool, 1000), make(chan error, 1)
	go func() {
		defer cancel()
		defer close(changes)
		done <- NewClient(ClientOptions{}).WatchHeartbeats(ctx, url, 100*time.Millisecond, overdueAfter, func(onTime bool, _ time.Duration) {
			changes <- onTime
		})
	}()
	return changes, done
}

// A stream does not delay the shutdown of the server, and its end is reported at once.
func TestHeartbeatStreamEndsWithTheServer(t *testing.T) {
	server := httptest.NewUnstartedServer(nil)
	server.Config = public.NewServer(Handler(primaryNode()), nil)
	server.Start()
	defer server.Close()
	onTime, result := watchHeartbeats(t, server.URL+"/patroni", time.Hour)
	require.True(t, <-onTime)
	ctx, cancel := context.WithTimeout(t.Context(), heartbeatStreamLifetime/2)
	defer cancel()
	require.NoError(t, server.Config.Shutdown(ctx))
	require.ErrorIs(t, <-result, io.EOF)
	last, notified := <-onTime
	require.True(t, notified)
	require.False(t, last)
}

func TestOverdueHeartbeat(t *testing.T) {
	resume := make(chan struct{}, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set("Content-Type", eventStreamContentType)
		for req.Context().Err() == nil {
			_, _ = io.WriteString(w, heartbeatEvent)
			_ = http.NewResponseController(w).Flush()
			select {
			case <-resume:
			case <-req.Context().Done():
			}
		}
	}))
	t.Cleanup(server.Close) // after the test's context has ended the stream
	onTime, result := watchHeartbeats(t, server.URL, 10*time.Millisecond)
	for range 2 {
		require.True(t, <-onTime)
		require.False(t, <-onTime)
		require.Empty(t, result)
		resume <- struct{}{}
	}
}

func TestHeartbeatIntervalIsBounded(t *testing.T) {
	for interval, want := range map[string]int{"33ms": 200, "1s": 200, "": 200, "1ms": 400, "0": 400, "1h": 400, "often": 400} {
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // The stream ends after its first heartbeat.
		req := httptest.NewRequestWithContext(ctx, http.MethodGet, heartbeatPath+"?interval="+interval, nil)
		req.Header.Set("Accept", eventStreamContentType)
		res := httptest.NewRecorder()
		Handler(primaryNode()).ServeHTTP(res, req)
		require.Equal(t, want, res.Code, interval)
	}
}

// Patroni takes the path for a health check. Its response must not count as a heartbeat.
func TestMemberWithoutHeartbeats(t *testing.T) {
	handler := Handler(primaryNode())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		req.URL.Path = "/primary"
		handler.ServeHTTP(w, req)
	}))
	defer server.Close()
	onTime, result := watchHeartbeats(t, server.URL, time.Hour)
	require.ErrorIs(t, <-result, errors.ErrUnsupported)
	require.Empty(t, onTime)
}
