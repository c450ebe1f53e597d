package rest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
)

const linksPath = "/links"

// links is the body of GET /links.
type links struct {
	Member      string   `json:"member"`
	Unreachable []string `json:"unreachable,omitempty"`
}

// getLinks handles GET /links. It polls the other members as an election would.
func (a *API) getLinks(x *exchange) *textResponse {
	r := x.report
	others := slices.DeleteFunc(slices.Clone(r.Cluster.Members), func(m cluster.Member) bool { return m.Name == r.Name })
	return x.writeJSON(links{Member: r.Name, Unreachable: api.UnreachableMembers(a.node.Ask(x.req.Context(), others))})
}

// UnreachableFrom returns the members that the member at apiURL cannot reach now.
func (c *Client) UnreachableFrom(ctx context.Context, apiURL string) ([]string, error) {
	u, err := api.EndpointURL(apiURL, linksPath)
	if err != nil {
		return nil, err
	}
	text, code, err := c.do(ctx, http.MethodGet, u, nil, maxLargeResponseSize)
	if err != nil {
		return nil, err
	}
	var l links
	if json.Unmarshal([]byte(text), &l) != nil || l.Member == "" { // An unknown path is served as a health check.
		return nil, fmt.Errorf("rest: GET %s: status %d: %s", u, code, truncate(text))
	}
	return l.Unreachable, nil
}
