package rest

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/format/redact"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/security/tokenregistry"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/topology"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

const (
	maxTopologyStreams  = 2000
	maxProxyFieldLength = 128 // of what a proxy says about itself
	// maxReplayStall is how long replay may be stalled before proxies prefer other standbys.
	maxReplayStall = 3 * time.Second
)

// getTopology handles GET /topology.
func (a *API) getTopology(x *exchange) *textResponse {
	if !hasTopology(x.report) {
		return &textResponse{http.StatusServiceUnavailable, errStarting.Text}
	}
	if rejection := x.verifyProxyToken(); rejection != nil {
		return rejection
	}
	// A pool can delay every planned stop of the primary, so the right to read is not enough.
	if x.query().Get(topology.ParamPool) != "" && !x.hasProxyToken() {
		if rejection := x.settings.authorizeWrite(a, x, RoleOperator); rejection != nil {
			return rejection
		}
	}
	proxy := x.callingProxy()
	if strings.Contains(x.req.Header.Get("Accept"), topology.ContentType) {
		return a.streamTopology(x, proxy)
	}
	if proxy.ID != "" {
		unmoved, _ := strconv.Atoi(x.query().Get(topology.ParamUnmoved))
		x.report.Proxies.CheckIn(proxy.ID, proxy.Primary, x.query().Get(topology.ParamPaused), unmoved)
	}
	return x.writeJSON(x.topologySnapshot())
}

// callingProxy returns the caller's description of itself. It has no ID if the caller is not a proxy.
func (x *exchange) callingProxy() health.Proxy {
	query := x.query()
	field := func(name string) string {
		value := query.Get(name)
		return redact.ReplaceUnprintable(strings.ToValidUTF8(value[:min(len(value), maxProxyFieldLength)], ""))
	}
	address, _, _ := net.SplitHostPort(x.req.RemoteAddr)
	proxy := health.Proxy{Name: field(topology.ParamName), Address: address, Primary: field(topology.ParamPrimary)}
	// Reports show only a digest, so that their readers cannot check in for another proxy.
	if id := query.Get(topology.ParamID); id != "" {
		proxy.ID = fmt.Sprintf("%.8x", sha256.Sum256([]byte(id)))
	}
	return proxy
}

// hasProxyToken reports whether the request is one for the topology with a proxy token, which getTopology verifies. To every
// other endpoint, such a token is a wrong credential.
func (x *exchange) hasProxyToken() bool {
	if x.endpoint.Path != topology.Path || x.req.Method != http.MethodGet {
		return false
	}
	_, _, ok := topology.ParseAuthorization(x.req.Header.Get("Authorization"))
	return ok
}

// verifyProxyToken refuses a request that has an invalid proxy token. It uses the member's last snapshot of the DCS, so that
// proxies can connect during a DCS outage. It is not throttled, because a secret of 128 bits cannot be guessed.
func (x *exchange) verifyProxyToken() *textResponse {
	id, secret, ok := topology.ParseAuthorization(x.req.Header.Get("Authorization"))
	if !ok {
		return nil
	}
	if err := tokenregistry.VerifyProxyToken(x.report.Snapshot, id, secret); err != nil {
		return &textResponse{http.StatusForbidden, err.Error()}
	}
	return nil
}

// streamTopology sends a snapshot at once and after every change, until the caller's credentials may no longer be valid.
func (a *API) streamTopology(x *exchange, proxy health.Proxy) *textResponse {
	defer a.topologyStreams.Add(-1)
	if a.topologyStreams.Add(1) > maxTopologyStreams {
		return &textResponse{http.StatusServiceUnavailable, "too many topology streams"}
	}
	var registration *api.ProxyStream
	if proxy.ID != "" {
		registration = x.report.Proxies.Add(proxy, x.query().Get(topology.ParamPool) != "")
		defer registration.Remove()
	}
	c := x.beginEventStream()
	send := func(event []byte) bool {
		_ = c.SetWriteDeadline(time.Now().Add(responseTimeout))
		_, err := x.w.Write(event)
		return err == nil && c.Flush() == nil
	}
	keepalive := time.NewTimer(a.untilNextTick(topology.KeepaliveInterval))
	defer keepalive.Stop()
	var sent []byte
	for {
		snapshot := x.topologySnapshot()
		snapshot.Cutover = registration.AnnouncementID(x.report.Cutover)
		if snapshot.Preparation = registration.AnnouncementID(x.report.Preparation.ID); snapshot.Preparation != "" {
			snapshot.Candidate = x.report.Preparation.Candidate
		}
		if event := snapshot.Event(); !bytes.Equal(event, sent) {
			if !send(event) {
				return nil
			}
			sent = event
		}
		for isCurrent := true; isCurrent; {
			select {
			case <-x.report.Replaced:
				isCurrent = false
			case <-keepalive.C:
				keepalive.Reset(a.untilNextTick(topology.KeepaliveInterval))
				isProxyGone := registration != nil && registration.SilentFor() > topology.CheckInTimeout
				if isProxyGone || !send([]byte(topology.Keepalive)) {
					return nil
				}
				// An HA loop that hangs publishes no report when its lease expires.
				hasLeaseExpired := x.now.Before(x.report.LeaderUntil) && !time.Now().Before(x.report.LeaderUntil)
				isCurrent = !hasLeaseExpired && a.settings.Load() == x.settings
			case <-x.req.Context().Done():
				return nil
			case <-a.uiStreams.ctx.Done():
				return nil
			}
		}
		// After a reconfiguration, a user must authenticate again. The stream of a token continues, because it must deliver
		// a new CA before the proxy needs that CA to reconnect.
		current := a.settings.Load()
		if current != x.settings && !x.hasProxyToken() {
			return nil
		}
		x.settings = current
		x.report = a.node.Report()
		x.now = time.Now()
		if x.verifyProxyToken() != nil {
			return nil
		}
	}
}

// hasTopology reports whether the agent has completed an HA cycle with an observation of PostgreSQL. Before that, it would
// deny being the primary although the server may have outlived the previous agent.
func hasTopology(r *Report) bool { return !r.Undetermined && r.Reason != api.ReasonStarting }

func (x *exchange) topologySnapshot() topology.Snapshot {
	s := newTopologySnapshot(x.report, x.now)
	if x.hasProxyToken() {
		s.CACertificates = string(x.settings.CACertificates)
	}
	return s
}

func newTopologySnapshot(r *Report, now time.Time) topology.Snapshot {
	s := topology.Snapshot{
		Scope: r.Scope,
		Term:  topology.Term{Incarnations: r.Lease.Incarnations, Epoch: r.Lease.Epoch},
		Self:  topologyMember(cluster.Member{Name: r.Name, APIURL: r.APIURL, ConnURL: r.ConnURL, Site: r.Site}),
	}
	// A Patroni member becomes the leader without changing the lease record.
	isReplacedByPatroni := r.Cluster.HasPatroniLeader() && r.Cluster.Leader.Name != r.Lease.Holder
	if r.Lease.State == lease.StateHeld && !isReplacedByPatroni {
		s.Term.Leader = r.Lease.Holder
	}
	if s.Self.Role = ownTopologyRole(r, now); s.Self.Role == topology.RoleStandby {
		s.Self.Impaired = isImpairedStandby(r)
		s.Self.Lag = topology.UnknownLag
		if r.ClusterFresh || r.Server.Streaming {
			s.Self.Lag = max(bytesBehind(leaderLSN(r), r.Server.Replayed), 0)
		}
	}
	for _, m := range r.Cluster.KnownMembers(true) {
		if m.Name == r.Name {
			continue
		}
		other := topologyMember(m)
		isStandby := m.Role == cluster.RoleStandbyLeader || m.Role == cluster.RoleReplica && m.Name != s.Term.Leader
		switch {
		case m.State != cluster.StateRunning:
		case m.Name == s.Term.Leader && isPromotedInTerm(m, r.Lease):
			other.Role = topology.RolePrimary
		case isStandby && !m.Tags.NoLoadBalance() && !m.MayMisreadIndexes():
			other.Role = topology.RoleStandby
			other.Lag = max(bytesBehind(r.Cluster.Status.Optime, m.ReplayLSN), 0)
		}
		s.Others = append(s.Others, other)
	}
	return s
}

// ownTopologyRole follows the health checks, except that a primary has no role while it would refuse a new connection. A proxy
// holds connections for that time.
func ownTopologyRole(r *Report, now time.Time) topology.Role {
	checks := evaluateHealthCheckRoles(r, nil, now)
	holdsLease := r.Lease.State == lease.StateHeld && r.Lease.Holder == r.Name
	// A leader whose agent is stopping serves until the proxies are prepared, which can take longer than they hold a client.
	isServing := r.State == cluster.StateRunning || r.State == cluster.StateStopping && r.Preparation.ID != 0
	switch {
	case !isServing:
		return topology.RoleNone
	case checks.primary && !r.RejectsClients:
		return topology.RolePrimary
	case holdsLease && !r.Cluster.Config.StandbyCluster && r.Server.Role == postgres.RoleReplica:
		return topology.RolePromoting
	case checks.replica, checks.standbyLeader && !r.Tags.NoLoadBalance() && !r.MayMisreadIndexes:
		return topology.RoleStandby
	}
	return topology.RoleNone
}

// isImpairedStandby reports whether a new session would probably be refused, wait, or read stale data. The lag does not reveal
// stalled or delayed replay while the primary writes little.
func isImpairedStandby(r *Report) bool {
	blocksSessions := problem.Find(r.ProblemDetails, problemcode.NewSessionsBlocked).Code != ""
	isStale := r.ReplayStall >= maxReplayStall || r.Server.ApplyDelay >= maxReplayStall
	return r.Server.NearlyFull || blocksSessions || isStale
}

// isPromotedInTerm reports whether the member key of the lease's holder shows a primary in the lease's epoch. The role alone
// does not, because the key may date from an earlier leadership of the same member. Every promotion is announced in the
// lease record before it is made, so such a key has an earlier timeline.
func isPromotedInTerm(holder cluster.Member, record lease.Record) bool {
	metadata, err := cluster.ParseLeaseMetadata(record.Metadata)
	isOnLatestTimeline := err == nil && holder.Timeline >= metadata.Promotion.Timeline
	return holder.Role == cluster.RolePrimary && isOnLatestTimeline
}

// topologyMember returns the addresses of m, without the credentials that its URLs may contain.
func topologyMember(m cluster.Member) topology.Member {
	described := topology.Member{Name: m.Name, Site: m.Site}
	if u, err := url.Parse(m.APIURL); err == nil && u.Host != "" {
		described.URL = u.Scheme + "://" + u.Host
	}
	if host, port := m.HostPort(); host != "" {
		described.Address = net.JoinHostPort(host, strconv.Itoa(port))
	}
	return described
}
