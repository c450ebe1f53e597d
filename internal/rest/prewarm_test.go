package rest

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/postgres"
)

func TestPostPrewarm(t *testing.T) {
	post := func(o Options, leader string, size int) (int, string) {
		body, err := json.Marshal(api.PrewarmRequest{Leader: leader, Seconds: 1, Pages: make([]byte, size)})
		require.NoError(t, err)
		code, text, _ := call(primaryNode(), o, "POST", api.PrewarmPath, string(body))
		return code, text
	}
	code, text := post(Options{}, "a", postgres.MaxHotPagesSize)
	require.Equal(t, 200, code, text)
	require.JSONEq(t, fmt.Sprintf(`{"hot_pages":%d,"resident_pages":0}`, postgres.MaxHotPagesSize), text)

	code, _ = post(Options{}, "a", postgres.MaxHotPagesSize+maxRequestSize)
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

func TestWarmthMetricIsAbsentIfUnknown(t *testing.T) {
	var r Report
	require.NotContains(t, string(renderMetrics(&r, time.Now())), "pgregent_cache_warmth_ratio")
	r.Warmth = &api.Warmth{Warmth: postgres.Warmth{HotPages: 4, ResidentPages: 3}}
	require.Contains(t, string(renderMetrics(&r, time.Now())), `pgregent_cache_warmth_ratio{scope="",name=""} 0.75`)
}
