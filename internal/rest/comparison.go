package rest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// comparer is a Node that can report its server's profile and how that differs from the leader's.
type comparer interface {
	Comparison(ctx context.Context) api.Comparison
}

// getComparison handles GET /comparison.
func (a *API) getComparison(x *exchange) *textResponse {
	var result api.Comparison
	if n, ok := a.node.(comparer); ok {
		result = n.Comparison(x.req.Context())
	}
	return x.writeJSON(result)
}

// Comparison makes a member compare itself with the leader. The error is errors.ErrUnsupported if the member cannot do
// that, for example because it runs Patroni.
func (c *Client) Comparison(ctx context.Context, apiURL string) (api.Comparison, error) {
	var result api.Comparison
	u, text, code, err := c.get(ctx, apiURL, api.ComparisonPath, "")
	if err != nil {
		return result, err
	}
	if err := json.Unmarshal([]byte(text), &result); err != nil {
		return api.Comparison{}, fmt.Errorf("rest: GET %s: cannot decode the response (HTTP status %d) as a comparison with the leader: %s", u, code, truncate(text))
	}
	if result.Member == "" { // An unknown path is served as a health check.
		return api.Comparison{}, errors.ErrUnsupported
	}
	return result, nil
}
