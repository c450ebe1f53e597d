package consul

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// Service is a member's entry in Consul's catalog (Patroni's register_service). It lets clients find the primary
// through DNS, for example as primary.orders.service.consul.
type Service struct {
	// Scope and Member name the cluster and the member. The service ID is <scope>/<member>. The service name is the
	// scope, with characters that are invalid in DNS replaced.
	Scope, Member string

	// ConnURL is the PostgreSQL URL, such as "postgres://10.0.0.5:5432/postgres"; its host and port are registered.
	// APIURL is the URL of the member's REST API, such as "http://10.0.0.5:8008/patroni"; the health check requests the
	// role's endpoint from its scheme and host.
	ConnURL, APIURL string

	// Role is primary, replica or standby_leader. primary is registered with the tags primary and master, and
	// standby_leader with the tag standby-leader.
	Role string

	// Stopped means that the server is not running, so the entry is removed.
	Stopped bool

	// Tags are registered in addition to the role's.
	Tags []string

	// CheckInterval is the time between health checks; zero means 5 s. TLSServerName is the name that the check expects
	// in the API's certificate; the default is the host.
	CheckInterval time.Duration
	TLSServerName string

	// TTL is the cluster's ttl; zero means 30 s. Consul removes an entry whose check has failed for five times as long.
	TTL time.Duration
}

// Registrar maintains one member's entry in the catalog of the Store's agent. The daemon calls Update after every HA
// cycle; it sends no request unless something changed. If the agent loses the entry, because it left the cluster or
// lost its data, the entry is restored at the next change, after Invalidate or by ReregisterIfMissing.
//
// Do not call a Registrar from the HA loop: the local agent may hang, and safety does not depend on the catalog. It is
// safe for concurrent use.
type Registrar struct {
	store *Store

	mu         sync.Mutex
	registered *Service // the registered entry; nil if unknown
}

// NewRegistrar returns a Registrar that uses the Store's connection. Closing the Store cancels its calls.
func (s *Store) NewRegistrar() *Registrar { return &Registrar{store: s} }

// Invalidate forces the next Update to write the entry.
func (r *Registrar) Invalidate() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.registered = nil
}

// Update registers v if it differs from the last entry written. After an error, the next Update tries again. A role
// that has no entry, such as that of a member about to be cloned, is an error and changes nothing.
func (r *Registrar) Update(ctx context.Context, v Service) error {
	v.Tags = slices.Clone(v.Tags)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.registered != nil && reflect.DeepEqual(*r.registered, v) {
		return nil
	}
	if v.Stopped {
		return r.remove(ctx, v)
	}
	entry, err := v.registration()
	if err != nil {
		return fmt.Errorf("consul: register_service: %w", err)
	}
	r.registered = nil
	if err := r.register(ctx, entry); err != nil {
		return fmt.Errorf("consul: register_service: %w", err)
	}
	r.registered = &v
	return nil
}

func (r *Registrar) register(ctx context.Context, entry *api.AgentServiceRegistration) error {
	return r.call(ctx, func(agent *api.Agent, ctx context.Context) error {
		return agent.ServiceRegisterOpts(entry, api.ServiceRegisterOpts{}.WithContext(ctx))
	})
}

// Remove deletes the entry, for example when the member shuts down. A missing entry is not an error.
func (r *Registrar) Remove(ctx context.Context, scope, member string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.remove(ctx, Service{Scope: scope, Member: member, Stopped: true})
}

func (r *Registrar) remove(ctx context.Context, v Service) error {
	r.registered = nil
	id := v.Scope + "/" + v.Member
	err := r.call(ctx, func(agent *api.Agent, ctx context.Context) error {
		err := agent.ServiceDeregisterOpts(id, new(api.QueryOptions).WithContext(ctx))
		if serverErr, ok := errors.AsType[api.StatusError](err); ok && strings.Contains(serverErr.Body, "Unknown service") {
			err = nil
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("consul: deregister the service: %w", err)
	}
	r.registered = &v
	return nil
}

// call sends an idempotent request to the agent.
func (r *Registrar) call(ctx context.Context, do func(*api.Agent, context.Context) error) error {
	_, err := hedgedCall(ctx, r.store, hedged.Idempotent, func(ctx context.Context, cl *api.Client) (struct{}, error) {
		return struct{}{}, do(cl.Agent(), ctx)
	})
	return err
}

// registration converts v to Consul's representation.
func (v Service) registration() (*api.AgentServiceRegistration, error) {
	switch v.Role {
	case "primary", "replica", "standby_leader":
	case "master":
		v.Role = "primary"
	default:
		return nil, fmt.Errorf("the role is %q; only primary, replica and standby_leader are registered", v.Role)
	}
	conn, err := url.Parse(v.ConnURL)
	if err != nil || conn.Hostname() == "" {
		return nil, errors.New("the PostgreSQL connection URL has no host") // it may contain a password
	}
	port := 5432
	if p := conn.Port(); p != "" {
		if port, err = strconv.Atoi(p); err != nil {
			return nil, fmt.Errorf("the PostgreSQL connection URL has the invalid port %q", p)
		}
	}
	check, err := url.Parse(v.APIURL)
	if err != nil || check.Host == "" {
		return nil, fmt.Errorf("the REST API URL is %q: must be http://host:port/patroni", v.APIURL)
	}
	interval, ttl := v.CheckInterval, v.TTL
	if interval <= 0 {
		interval = 5 * time.Second
	}
	if ttl <= 0 {
		ttl = 30 * time.Second
	}
	tags := slices.Sorted(slices.Values(v.Tags))
	tags = append(tags, strings.ReplaceAll(v.Role, "_", "-"))
	if v.Role == "primary" {
		tags = append(tags, "master")
	}
	return &api.AgentServiceRegistration{
		ID: v.Scope + "/" + v.Member, Name: serviceName(v.Scope), Address: conn.Hostname(), Port: port, Tags: tags,
		EnableTagOverride: true,
		Check: &api.AgentServiceCheck{
			HTTP:     check.Scheme + "://" + check.Host + "/" + strings.ReplaceAll(v.Role, "_", "-"),
			Interval: interval.String(), DeregisterCriticalServiceAfter: (5 * ttl).String(),
			TLSServerName: v.TLSServerName,
		},
	}, nil
}

// serviceName returns the scope in lowercase, with '.', '_' and ' ' replaced by '-', and other characters that are
// invalid in DNS by uNNNN, the decimal code point. It is truncated to 230 characters: 253 minus "replica." and
// ".service.consul".
func serviceName(scope string) string {
	var b strings.Builder
	for _, r := range strings.ToLower(scope) {
		switch {
		case r == '.' || r == '_' || r == ' ':
			b.WriteByte('-')
		case r >= 'a' && r <= 'z', r >= '0' && r <= '9', r == '-':
			b.WriteRune(r)
		default:
			fmt.Fprintf(&b, "u%04d", r)
		}
	}
	name := b.String()
	return name[:min(len(name), 230)]
}
