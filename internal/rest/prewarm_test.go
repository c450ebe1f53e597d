package rest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres"
)

func TestPostPrewarm(t *testing.T) {
	post := func(o Options, leader string, size int) (int, string) {
		body, err := json.Marshal(api.PrewarmRequest{Leader: leader, Seconds: 1, Pages: make([]byte, size)})
		require.NoError(t, err)
		code, text, _ := call(primaryNode(), o, "POST", api.PrewarmPath, string(body))
		return code, text
	}
	code, text := post(Options{}, "a", feature.MaxHotPagesSize)
	require.Equal(t, 200, code, text)
	require.JSONEq(t, fmt.Sprintf(`{"hot_pages":%d,"resident_pages":0}`, feature.MaxHotPagesSize), text)

	code, _ = post(Options{}, "a", feature.MaxHotPagesSize+maxRequestSize)
	require.Equal(t, 413, code)
	code, _ = post(Options{}, "x", 1)
	require.Equal(t, 503, code)
	code, _ = post(Options{AllowMembers: true}, "a", 1)
	require.Equal(t, 403, code, "the client is not a member")
	for _, body := range []string{`[]`, `{"seconds":0}`, `{"seconds":1,"pages":"?"}`} {
		code, _, _ = call(primaryNode(), Options{}, "POST", api.PrewarmPath, body)
		require.Equal(t, 400, code, body)
	}
}

// slowLoader is a node that takes a given time to load pages.
type slowLoader struct {
	Node
	duration time.Duration
}

func (n slowLoader) Prewarm(context.Context, api.PrewarmRequest) (postgres.Warmth, error) {
	time.Sleep(n.duration) //nolint:forbidigo // a load that outlasts the write timeout
	return postgres.Warmth{}, nil
}

func TestPrewarmOutlivesWriteTimeout(t *testing.T) {
	const writeTimeout = 50 * time.Millisecond
	s := httptest.NewUnstartedServer(Handler(slowLoader{primaryNode(), 2 * writeTimeout}))
	s.Config.WriteTimeout = writeTimeout
	s.Start()
	defer s.Close()
	text, code, err := NewClient(ClientOptions{}).Post(t.Context(), s.URL+api.PrewarmPath, []byte(`{"seconds":60}`))
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, code, text)
}

func TestWarmthMetricIsAbsentIfUnknown(t *testing.T) {
	var r Report
	require.NotContains(t, string(renderMetrics(&r, time.Now())), "pgregent_cache_warmth_ratio")
	r.Warmth = &api.Warmth{Warmth: postgres.Warmth{HotPages: 4, ResidentPages: 3}}
	require.Contains(t, string(renderMetrics(&r, time.Now())), `pgregent_cache_warmth_ratio{scope="",name=""} 0.75`)
}
