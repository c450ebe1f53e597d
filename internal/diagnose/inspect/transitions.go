package inspect

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// historyTimeout limits the wait for a member's event log or transitions.
const historyTimeout = 10 * time.Second

// Transitions returns a member's recent transitions between stable states, oldest first. It waits at most 10 seconds.
func Transitions(ctx context.Context, config admin.Config, m admin.Member) (transitions []api.Transition, err error) {
	if m.APIURL == "" {
		return nil, fmt.Errorf("member %s has no api_url in the DCS", m.Name)
	}
	url, err := api.EndpointURL(m.APIURL, "/operations")
	if err != nil {
		return nil, fmt.Errorf("member %s: %w", m.Name, err)
	}
	client := rest.NewClient(config.ClientOptions())
	defer client.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	r, err := client.Send(ctx, http.MethodGet, url, nil)
	switch {
	case err != nil:
		return nil, err
	case r.Code != http.StatusOK:
		return nil, fmt.Errorf("status code %d (Patroni members do not record operations)", r.Code)
	}
	err = json.Unmarshal([]byte(r.Text), &transitions)
	return transitions, err
}
