package rest

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/topology"
)

func TestProxyDescriptionIsPrintable(t *testing.T) {
	longName := strings.Repeat("n", 63) // must still match the member of that name
	for given, want := range map[string]string{"a\u202e\u009b\r\n\x1b[2J\xff": "a?????[2J", "büro 1": "büro 1", longName: longName} {
		query := url.Values{topology.ParamID: {given}, topology.ParamName: {given}, topology.ParamPrimary: {given}}
		x := &exchange{req: httptest.NewRequestWithContext(t.Context(), http.MethodGet, topology.Path+"?"+query.Encode(), nil)}
		got := x.callingProxy()
		require.Equal(t, []string{want, want, want}, []string{got.ID, got.Name, got.Primary})
	}
}
