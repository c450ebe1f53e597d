package consul

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/consul/api"

	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// ErrNotChecked is returned by [Registrar.CheckPrimary] until Consul has run the health check of a new entry.
var ErrNotChecked = errors.New("Consul has not run the service's health check yet")

// CheckPrimary returns nil if Consul's agent offers the member as the primary: its entry has that tag, and no health
// check of the entry or of the node is critical. The error includes the output of a critical check.
func (r *Registrar) CheckPrimary(ctx context.Context, scope, member string) error {
	entry, err := r.readServiceEntry(ctx, scope, member)
	switch {
	case err != nil:
		return err
	case entry == nil:
		return fmt.Errorf("the service %s/%s is not registered", scope, member)
	case !slices.Contains(entry.Service.Tags, "primary"):
		return fmt.Errorf("the service %s lacks the tag primary", entry.Service.ID)
	}
	for _, check := range entry.Checks {
		if check.Status != api.HealthCritical {
			continue
		}
		if text := strings.TrimSpace(check.Output + " " + check.Notes); text != "" {
			return fmt.Errorf("the health check %s is critical: %s", check.CheckID, text)
		}
		err = ErrNotChecked
	}
	return err
}

// ReregisterIfMissing registers the last entry again if the agent no longer has it. Consul removes an entry whose
// health check keeps failing, and does not bring it back when the cause is gone.
func (r *Registrar) ReregisterIfMissing(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	v := r.registered
	if v == nil || v.Stopped {
		return nil
	}
	if entry, err := r.readServiceEntry(ctx, v.Scope, v.Member); err != nil || entry != nil {
		return err
	}
	registration, err := v.registration()
	if err != nil {
		return err
	}
	return r.register(ctx, registration)
}

// readServiceEntry returns a member's entry with its health checks, or nil if there is none. It asks the agent, because the
// catalog silently omits entries if the token may not read their node.
func (r *Registrar) readServiceEntry(ctx context.Context, scope, member string) (*api.AgentServiceChecksInfo, error) {
	entries, err := hedgedCall(ctx, r.store, hedged.Idempotent,
		func(ctx context.Context, cl *api.Client) ([]api.AgentServiceChecksInfo, error) {
			_, entries, err := cl.Agent().AgentHealthServiceByNameOpts(serviceName(scope), new(api.QueryOptions).WithContext(ctx))
			return entries, err
		})
	if err != nil {
		return nil, fmt.Errorf("consul: read the service's health: %w", err)
	}
	for _, entry := range entries {
		if entry.Service != nil && entry.Service.ID == scope+"/"+member {
			return &entry, nil
		}
	}
	return nil, nil
}
