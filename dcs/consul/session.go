package consul

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// session is a Consul session.
type session struct {
	store *Store
	id    string
	ttl   time.Duration
	ended atomic.Bool // confirmed by the server; a session is never revived
}

var _ dcs.Session = (*session)(nil)

// OpenSession implements dcs.Store. The TTL is rounded up to whole seconds and to the servers' minimum. An unknown
// outcome leaves at most a session without keys, which expires.
func (s *Store) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	for {
		minTTL := time.Duration(s.minTTL.Load())
		granted := max((ttl + time.Second - 1).Truncate(time.Second), minTTL)
		// The server expires a session after twice its TTL.
		sentTTL := max((granted+1)/2, minTTL).Round(time.Millisecond)
		id, err := hedgedCall(ctx, s, hedged.Idempotent, func(ctx context.Context, cl *api.Client) (string, error) {
			return s.createSession(ctx, cl, sentTTL)
		})
		if bound, ok := parseMinTTL(err); ok && bound > minTTL {
			s.config.Logger.WarnContext(ctx, "consul: raised the session TTL to the servers' session_ttl_min", "requested",
				sentTTL, "minimum", bound)
			s.minTTL.CompareAndSwap(int64(minTTL), int64(bound))
			continue
		}
		if err != nil {
			return nil, err
		}
		return &session{store: s, id: id, ttl: granted}, nil
	}
}

// createSession creates a session that expires after twice ttl.
func (s *Store) createSession(ctx context.Context, cl *api.Client, ttl time.Duration) (string, error) {
	entry := &api.SessionEntry{
		Name: s.config.SessionName, Behavior: api.SessionBehaviorDelete, TTL: ttl.String(),
		LockDelay: time.Millisecond, // zero would select the default of 15 s
		Checks:    s.config.Checks,
	}
	createSession := cl.Session().CreateNoChecks // a failing node health check would invalidate the session
	if len(entry.Checks) > 0 {
		createSession = cl.Session().Create
	}
	id, _, err := createSession(entry, new(api.WriteOptions).WithContext(ctx))
	if err != nil && len(entry.Checks) == 0 && strings.Contains(err.Error(), "Missing node registration") {
		if entry.Node = findServerNodeName(ctx, cl); entry.Node != "" {
			id, _, err = createSession(entry, new(api.WriteOptions).WithContext(ctx))
		} else {
			err = retryableErrorf("the Consul agent is not in the catalog, and no other node is visible (the ACL token needs "+
				"read access to service \"consul\" and node_prefix \"\"): %w", err)
		}
	}
	switch _, bound := parseMinTTL(err); {
	case bound:
		return "", fmt.Errorf("%w: %w", errRejected, err)
	case err == nil && id == "":
		return "", fmt.Errorf("%w: the response has no session ID", errNotConsul)
	}
	return id, err
}

// findServerNodeName returns the node name of a Consul server, or "" if none can be found. A session belongs to a catalog
// node, by default the agent's. A restarted agent takes seconds to rejoin the catalog, and the PostgreSQL leader cannot
// go that long without a session (hazard A8). A session without health checks can belong to any node, so a server's
// node is used in the meantime.
func findServerNodeName(ctx context.Context, cl *api.Client) string {
	servers, _, err := cl.Catalog().Service("consul", "", new(api.QueryOptions).WithContext(ctx))
	if err != nil || len(servers) == 0 {
		return ""
	}
	return servers[rand.IntN(len(servers))].Node
}

// ID implements dcs.Session. It returns Consul's UUID.
func (n *session) ID() string { return n.id }

// TTL implements dcs.Session.
func (n *session) TTL() time.Duration { return n.ttl }

// errServerBehind reports that a Consul server does not know a session that a consistent read shows to exist.
var errServerBehind = errors.New("the server is behind and does not know the session yet")

// Renew implements dcs.Session. Success proves that the session exists, but nothing about its keys. A server that does
// not know the session may be a deposed leader, so that response is verified with a consistent read.
func (n *session) Renew(ctx context.Context) error {
	if n.ended.Load() {
		return dcs.ErrSessionLost
	}
	_, err := hedgedCall(ctx, n.store, hedged.Idempotent, func(ctx context.Context, cl *api.Client) (struct{}, error) {
		entry, _, err := cl.Session().Renew(n.id, new(api.WriteOptions).WithContext(ctx))
		if err != nil || entry != nil {
			return struct{}{}, err
		}
		entry, meta, err := cl.Session().Info(n.id, (&api.QueryOptions{RequireConsistent: true}).WithContext(ctx))
		switch {
		case err != nil:
			return struct{}{}, retryableErrorf("%w", err)
		case entry != nil:
			return struct{}{}, retryableErrorf("%w", errServerBehind)
		}
		if err := checkResponseMeta(meta); err != nil {
			return struct{}{}, err
		}
		return struct{}{}, dcs.ErrSessionLost
	})
	if errors.Is(err, dcs.ErrSessionLost) {
		n.ended.Store(true)
	}
	return err
}

// SinceRenewal implements dcs.Session. Only Renew renews the session.
func (n *session) SinceRenewal() (ago time.Duration, ok bool) { return 0, false }

// Close implements dcs.Session.
func (n *session) Close(ctx context.Context) error {
	if n.ended.Load() {
		return nil
	}
	_, err := hedgedCall(ctx, n.store, hedged.Idempotent, func(ctx context.Context, cl *api.Client) (struct{}, error) {
		// Destroying an expired session is not an error.
		_, err := cl.Session().Destroy(n.id, new(api.WriteOptions).WithContext(ctx))
		return struct{}{}, err
	})
	if err == nil {
		n.ended.Store(true)
	}
	return err
}
