package check

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/rest"
)

// network serves each host with a copy of the DCS. A request to any other host hangs.
type network map[string]rest.DCSSnapshot

func (n network) RoundTrip(r *http.Request) (*http.Response, error) {
	cached, ok := n[r.URL.Host]
	if !ok {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	if r.URL.Path != "/store" {
		fmt.Fprint(w, `{"state":"running"}`)
		return w.Result(), nil
	}
	err := json.NewEncoder(w).Encode(cached)
	return w.Result(), err
}

// The DCS backend ignores its context, pg1 has a stale copy, pg2 has a current one, and pg3 hangs.
func TestCollectWithoutDCS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var keys []rest.DCSKey
		for _, name := range []string{"pg1", "pg2", "pg3"} {
			keys = append(keys, rest.DCSKey{Key: "members/" + name, Value: `{"api_url":"http://` + name + `/patroni"}`, Version: 1})
		}
		members := network{"pg1": {By: "pg1", Scope: "demo", Stale: true, Keys: keys}, "pg2": {By: "pg2", Scope: "demo", Keys: keys}}
		source := Source{
			Cluster: "demo", MemberURLs: []string{"http://pg1/patroni"},
			Client: rest.NewClient(rest.ClientOptions{Transport: members}),
			ReadDCS: func(context.Context) (dcs.Snapshot, error) {
				<-t.Context().Done()
				return dcs.Snapshot{}, errRefused
			},
		}
		const timeout = 8 * time.Second
		began := time.Now()
		facts := Collect(t.Context(), source, timeout)
		require.LessOrEqual(t, time.Since(began), timeout)
		require.ErrorIs(t, facts.DCSErr, context.DeadlineExceeded)
		require.Equal(t, "pg2", facts.Copy.By)
		require.Len(t, facts.Members, 3)
		require.NoError(t, facts.Members[1].Err)
		require.ErrorIs(t, facts.Members[2].Err, context.DeadlineExceeded)

		clear(members)
		began = time.Now()
		facts = Collect(t.Context(), source, timeout)
		require.LessOrEqual(t, time.Since(began), timeout)
		require.Equal(t, Unknown, Evaluate(facts, DefaultOptions()).Verdict)
	})
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// TestProbesFollowAllStatuses checks that no member probes another one before that has reported its status, unless it hangs.
func TestProbesFollowAllStatuses(t *testing.T) {
	for _, delay := range []time.Duration{300 * time.Millisecond, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var probedAt time.Time
			transport := roundTripFunc(func(r *http.Request) (*http.Response, error) {
				switch r.URL.Host + r.URL.Path {
				case "pg2/patroni":
					time.Sleep(delay) //nolint:forbidigo // The clock is that of the bubble.
				case "pg1/probes":
					probedAt = time.Now()
				}
				return network{"pg1": {}, "pg2": {}}.RoundTrip(r)
			})
			Collect(t.Context(), Source{
				Client:   rest.NewClient(rest.ClientOptions{Transport: transport}),
				ReadDCS:  func(context.Context) (dcs.Snapshot, error) { return dcs.Snapshot{}, nil },
				Expected: map[string]string{"pg1": "http://pg1/patroni", "pg2": "http://pg2/patroni"},
			}, 8*time.Second)
			require.Equal(t, min(delay, time.Second), probedAt.Sub(began))
		})
	}
}
