package listener

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/pghba"
	"github.com/pgregent/pgregent/internal/redact"
	"github.com/pgregent/pgregent/problem"
)

const (
	// pollInterval is how soon a listener follows a change of pg_hba.conf. It is also the timeout of a poll.
	pollInterval = 2 * time.Second
	// unreadableTolerance is how long a running member's rules may be unavailable, as during a restart of its agent, before
	// that is a problem.
	unreadableTolerance = 30 * time.Second
)

// admission decides which clients may be forwarded to which server. It uses each server's own rules, because pg_hba.conf can
// differ between members. It polls all of them, so that a failover does not have to wait for the new primary's.
type admission struct {
	config Config

	mu      sync.Mutex
	servers map[string]serverRules // by member name
	changed chan struct{}          // closed and replaced when servers changes
}

// serverRules is what the polls of one member have found.
type serverRules struct {
	// rules are the latest that were read, or nil. They stay in use while the member's agent is unreachable.
	rules *pghba.Rules
	// refusal is the problem that rules cause, if any.
	refusal problem.Problem
	// err is the error of the latest poll, and failingSince is when the polls began to fail.
	err          error
	failingSince time.Time
}

func newAdmission(c Config) *admission {
	return &admission{config: c, servers: map[string]serverRules{}, changed: make(chan struct{})}
}

// admit returns an error unless the client may be forwarded to the named member's server from the address source. It waits for
// the first poll of that member.
func (a *admission) admit(ctx context.Context, member string, client, source netip.Addr) error {
	client, source = client.Unmap().WithZone(""), source.Unmap().WithZone("")
	if a.isExempt(client) {
		return nil
	}
	// A client on this machine could connect from the source address itself. Other loopback addresses are not local in that
	// sense: a service mesh, for example, passes on remote clients from 127.0.0.6.
	if client == netip.IPv6Loopback() || client == netip.AddrFrom4([4]byte{127, 0, 0, 1}) {
		client = source
	}
	rules := a.awaitRules(ctx, member)
	if rules == nil {
		return fmt.Errorf("the pg_hba rules of %s are unknown", member)
	}
	if rule, found := rules.FindAdvantage(client, source); found {
		return fmt.Errorf("the pg_hba rule %q of %s favors the proxy's address %s", rule, member, source)
	}
	return nil
}

func (a *admission) isExempt(client netip.Addr) bool {
	return slices.ContainsFunc(a.config.ExemptNetworks, func(p netip.Prefix) bool { return p.Contains(client) })
}

// awaitRules returns a member's rules, or nil if they do not become known in time.
func (a *admission) awaitRules(ctx context.Context, member string) *pghba.Rules {
	ctx, cancel := context.WithTimeout(ctx, 2*pollInterval)
	defer cancel()
	for {
		a.mu.Lock()
		rules, changed := a.servers[member].rules, a.changed
		a.mu.Unlock()
		if rules != nil {
			return rules
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// poll reads the rules of all members, and returns the problems that they cause.
func (a *admission) poll(ctx context.Context, members []cluster.Member) []problem.Problem {
	ctx, cancel := context.WithTimeout(ctx, pollInterval)
	defer cancel()
	var polls sync.WaitGroup
	for _, m := range members {
		polls.Go(func() { a.pollMember(ctx, m) })
	}
	polls.Wait()

	a.mu.Lock()
	defer a.mu.Unlock()
	found := map[string]problem.Problem{} // The members usually have the same rules, which are then reported once.
	for _, m := range members {
		s := a.servers[m.Name]
		if s.refusal.Code != "" {
			found[s.refusal.Subject] = s.refusal
		}
		if s.err != nil && m.State == cluster.StateRunning && time.Since(s.failingSince) >= unreadableTolerance {
			found[m.Name] = problem.Problem{Code: problem.ProxyFailed, Subject: m.Name,
				Cause: fmt.Sprintf("the proxy cannot read the pg_hba rules of %s, so it uses the last known ones or "+
					"forwards no client there: %v", m.Name, s.err),
				Remedy: "make sure that the member runs pgregent and that this member may call its REST API"}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(p, q problem.Problem) int { return strings.Compare(p.Subject, q.Subject) })
}

func (a *admission) pollMember(ctx context.Context, m cluster.Member) {
	rules, err := a.fetchRules(ctx, m)
	next := serverRules{rules: new(pghba.NewRules(rules))}
	if err == nil {
		a.mu.Lock()
		next.refusal = a.servers[m.Name].refusal
		a.mu.Unlock()
		if source, err := sourceAddress(ctx, m); err == nil { // Otherwise no client can be forwarded there at present.
			next.refusal = a.predictRefusal(rules, source)
		}
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		if next = a.servers[m.Name]; next.err == nil {
			next.err, next.failingSince = err, time.Now()
		}
	}
	a.servers[m.Name] = next
	close(a.changed)
	a.changed = make(chan struct{})
}

func (a *admission) fetchRules(ctx context.Context, m cluster.Member) ([]pghba.Rule, error) {
	if m.Name == a.config.Member && a.config.Local != nil { // The member may be unable to reach the address that it advertises.
		return a.config.Local.Rules(ctx)
	}
	url, err := api.EndpointURL(m.APIURL, api.HBAPath)
	if err != nil {
		return nil, err
	}
	text, code, err := a.config.Post(ctx, url, nil)
	if err != nil {
		return nil, err
	}
	var response api.HBARules
	if code != http.StatusOK || json.Unmarshal([]byte(text), &response) != nil || response.Member != m.Name {
		return nil, fmt.Errorf("unexpected response with HTTP status %d", code)
	}
	return response.Rules, nil
}

// sourceAddress returns the address from which this machine connects to a member's server. It sends no packet there.
func sourceAddress(ctx context.Context, m cluster.Member) (netip.Addr, error) {
	host, _ := m.HostPort()
	conn, err := new(net.Dialer).DialContext(ctx, "udp", net.JoinHostPort(host, "5432"))
	if err != nil {
		return netip.Addr{}, err
	}
	defer func() { _ = conn.Close() }()
	local, err := netip.ParseAddrPort(conn.LocalAddr().String())
	return local.Addr().WithZone(""), err
}

// predictRefusal returns a problem if admit would refuse a client that could log in to the server directly. Clients that
// pg_hba rejects anyway are not a problem.
func (a *admission) predictRefusal(rules []pghba.Rule, source netip.Addr) problem.Problem {
	evaluation := pghba.NewRules(rules)
	networks := append(slices.Clone(a.config.ExemptNetworks), netip.MustParsePrefix("127.0.0.0/8"))
	for _, r := range rules {
		networks = append(networks, r.Networks...)
	}
	for _, client := range sampleAddresses(networks, source) {
		mayConnect := client == source || a.config.acceptsRemoteClient(client)
		if !mayConnect || a.isExempt(client) || !evaluation.MayAdmit(client) {
			continue
		}
		if rule, found := evaluation.FindAdvantage(client, source); found {
			text := redact.Printable(rule.String())
			return problem.Problem{Code: problem.ProxyRefusesClients, Subject: text,
				Cause: fmt.Sprintf("the proxy refuses some clients, because the pg_hba rule %q could give them more access "+
					"from this member's address than they have from their own", text),
				Remedy: "make pg_hba treat the clients' addresses like the members' (see docs/tasks/member-proxy.md), or accept " +
					"the risk by listing the clients in proxy.exempt_networks"}
		}
	}
	return problem.Problem{}
}

// sampleAddresses returns source and an address from each of the ranges into which source and the networks divide the address
// space. All addresses of such a range are in the same networks.
func sampleAddresses(networks []netip.Prefix, source netip.Addr) []netip.Addr {
	samples := []netip.Addr{source, source.Next(), netip.IPv4Unspecified(), netip.IPv6Unspecified()}
	for _, p := range networks {
		last := p.Addr().AsSlice()
		for bit := p.Bits(); bit >= 0 && bit < 8*len(last); bit++ {
			last[bit/8] |= 0x80 >> (bit % 8)
		}
		end, _ := netip.AddrFromSlice(last)
		samples = append(samples, p.Masked().Addr(), end.Next())
	}
	slices.SortFunc(samples, netip.Addr.Compare)
	return slices.DeleteFunc(slices.Compact(samples), func(a netip.Addr) bool { return !a.IsValid() })
}
