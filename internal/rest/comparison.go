package rest

import (
	"context"
	"errors"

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
	result, err := getJSON[api.Comparison](ctx, c, apiURL, api.ComparisonPath, "", "a comparison with the leader")
	if err == nil && result.Member == "" {
		return api.Comparison{}, errors.ErrUnsupported
	}
	return result, err
}
