package rest

import (
	"net/http"
	"strings"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/ops"
)

// Endpoint describes one endpoint of the REST API. The same table drives request routing and the reference
// documentation.
type Endpoint struct {
	Method, Path string
	// Role is what a caller needs once access control is configured. With Options.ProtectReads, every read
	// needs at least RoleRead.
	Role Role
	// Description is a one-sentence description. Query and Body list the accepted parameters, if any.
	Description, Query, Body string
	// Codes lists the possible status codes, except those of access control (401, 403, 429) and body validation (400,
	// 411, 413).
	Codes string
	// Extension reports whether the endpoint is a pgregent extension that Patroni does not have.
	Extension bool

	memberToMember bool // used between members
	isHealthCheck  bool // a health check, which stays public with ProtectReads but omits its body
	// serve handles the request. It returns the response to send, or nil if it has already responded.
	serve func(*API, *exchange) *textResponse
}

// Endpoints returns all endpoints in documentation order. Any other path is treated as a health check for GET, HEAD and
// OPTIONS, and returns 501 for other methods.
func Endpoints() []Endpoint {
	list := append(healthEndpoints(), readEndpoints()...)
	list = append(list, changeEndpoints()...)
	list = append(list, rollingRestartEndpoints()...)
	return append(list, memberEndpoints()...)
}

// healthEndpoints returns the health checks. Those without a serve function are evaluated by healthCheckStatus.
func healthEndpoints() []Endpoint {
	const lag, tags = "lag", "tag_<name>"
	e := func(path, what, query string) Endpoint {
		return Endpoint{Method: "GET, HEAD, OPTIONS", Path: path, Description: what, Query: query, Codes: "200 503",
			isHealthCheck: true}
	}
	return []Endpoint{
		e("/", "Alias of /primary.", ""),
		e("/primary", "200 on the leader once PostgreSQL accepts writes; also /master and /read-write.", ""),
		e("/leader", "200 on the member that holds the leader lock, even before it is promoted.", ""),
		e("/standby-leader", "200 on the leader of a standby cluster.", ""),
		e("/replica", "200 on a running replica without the tag noloadbalance.", lag+", replication_state, "+tags),
		e("/read-only", "200 if /primary or /replica returns 200.", lag+", "+tags),
		e("/sync", "200 on a synchronous standby; also /synchronous.", lag+", "+tags),
		e("/quorum", "200 on a quorum standby.", lag+", "+tags),
		e("/async", "200 on an asynchronous replica; also /asynchronous.", lag+", "+tags),
		e("/read-only-sync", "200 if /primary or /sync returns 200; also /read-only-synchronous.", lag+", "+tags),
		e("/read-only-quorum", "200 if /primary or /quorum returns 200.", lag+", "+tags),
		e("/health", "200 if PostgreSQL is running and responds.", tags),
		{Method: "GET, HEAD, OPTIONS", Path: "/liveness",
			Description: "200 if the last HA cycle started within ttl (2 * ttl on a replica), or the cluster is paused.",
			Codes:       "200 503", isHealthCheck: true, serve: func(a *API, x *exchange) *textResponse {
				return x.writeStatusCode(livenessStatus(x.report, x.now))
			}},
		{Method: "GET, HEAD, OPTIONS", Path: "/readiness",
			Description: "200 on the leader, and on a streaming replica that is at most lag bytes behind.",
			Query:       "lag, mode=apply|write", Codes: "200 503", isHealthCheck: true,
			serve: func(a *API, x *exchange) *textResponse {
				return x.writeStatusCode(readinessStatus(x.report, x.query(), x.now))
			}},
	}
}

func readEndpoints() []Endpoint {
	e := func(path, what, codes string, serve func(*API, *exchange) *textResponse) Endpoint {
		return Endpoint{Method: "GET", Path: path, Description: what, Codes: codes, serve: serve}
	}
	decisions := e("/decisions", "Recent HA decisions with their inputs, oldest first.", "200", func(a *API, x *exchange) *textResponse {
		return x.writeJSON(a.node.Decisions())
	})
	decisions.Extension = true
	operations := e("/operations", "This member's recent state changes and their phases, oldest first.", "200",
		func(_ *API, x *exchange) *textResponse {
			return x.writeJSON(append([]Operation{}, x.report.Operations...))
		})
	operations.Extension = true
	eventLog := e("/events", "This member's event log, oldest first.",
		"200 400", (*API).getEvents)
	eventLog.Extension, eventLog.Query = true, "since=TIME (RFC 3339), newest=N"
	overview := e("/overview", "Cluster summary: health, members, failover forecast and outage history.",
		"200 502", (*API).getOverview)
	overview.Extension = true
	held := e("/store", "This member's last snapshot of the DCS, for clients that cannot reach the DCS. With `?fresh`, it reads the DCS first.",
		"200 503", serveSnapshot)
	held.Extension, held.Query = true, "fresh"
	ui := e("/ui", "The status page, or its live data with Accept: "+eventStreamContentType+".", "200 503", (*API).getUI)
	ui.Extension = true
	heartbeat := e(heartbeatPath, "With Accept: "+eventStreamContentType+", five heartbeats per second for a minute. Used by synchronous standbys.",
		"200 503", (*API).getHeartbeat)
	heartbeat.Extension = true
	probes := e(api.ProbesPath, "Tests a commit, logins, the state directory and the connections to other members. "+
		"With `?replication`, only the replication connections.",
		"200", (*API).getProbes)
	probes.Query = "timeout"
	probes.Extension = true
	probes.Role = RoleRead
	diagnostics := e("/diagnostics", "Facts for `pgregent check`: disks, slots, standby lag, archiving, certificates, extensions and collation versions. "+
		"With `?observed`, only those that need no query.",
		"200", (*API).getDiagnostics)
	diagnostics.Extension = true
	diagnostics.Role = RoleRead
	comparison := e(api.ComparisonPath, "Compares the member's settings, libraries and locales with the leader's.",
		"200", (*API).getComparison)
	comparison.Extension = true
	comparison.Role = RoleRead
	upgrade := e("/upgrade", "The latest major upgrade, and each member's progress in it.", "200 404 502", (*API).getUpgrade)
	upgrade.Extension, upgrade.Role = true, RoleRead
	return []Endpoint{
		e("/patroni", "This member's status. Health checks return the same body.", "200", func(a *API, x *exchange) *textResponse {
			return a.writeStatus(x, http.StatusOK)
		}),
		e("/cluster", "All members, read directly from the DCS.", "200 502", (*API).getCluster),
		e("/history", "Timeline history: [timeline, LSN, reason, time, new leader].", "200", (*API).getHistory),
		e("/config", "The dynamic configuration. Commands and passwords are redacted except for the admin role.", "200 502", (*API).getConfig),
		e("/failsafe", "The failsafe list: member names and API URLs.", "200 502", (*API).getFailsafe),
		e("/metrics", "Prometheus metrics.", "200", (*API).getMetrics),
		overview,
		held,
		eventLog,
		decisions,
		operations,
		probes,
		diagnostics,
		comparison,
		upgrade,
		ui,
		heartbeat,
	}
}

func changeEndpoints() []Endpoint {
	e := func(method, path, what, body, codes string, serve func(*API, *exchange) *textResponse) Endpoint {
		return Endpoint{Method: method, Path: path, Role: RoleOperator, Description: what, Body: body, Codes: codes,
			serve: serve}
	}
	const commands = " Settings that run commands require the admin role."
	cancel := e("DELETE", "/reinitialize", "Cancels a running or pending reinitialization.", "", "200 404",
		(*API).cancelReinitialize)
	cancel.Extension = true
	upgrade := e("POST", "/upgrade", "Begins a major upgrade of the cluster, removes the old version's files, or returns to the old version. "+
		"It returns when the request is in the DCS.", "to, bin_dir, dry_run, keep; or cleanup; or revert_to, allow_lag", "202 412 503", (*API).postUpgrade)
	upgrade.Extension, upgrade.Role = true, RoleAdmin // It runs the programs in bin_dir, and cannot be undone.
	cancelUpgrade := e("DELETE", "/upgrade", "Cancels a major upgrade that has not been committed.", "", "202 412 503", (*API).deleteUpgrade)
	cancelUpgrade.Extension = true
	return []Endpoint{
		e("PATCH", "/config", "Updates the dynamic configuration. Objects are merged, other values are replaced, and null deletes a setting."+commands,
			"the settings", "200 409 422 503", (*API).patchConfig),
		e("PUT", "/config", "Replaces the entire dynamic configuration."+commands, "the configuration",
			"200 409 422 502", (*API).putConfig),
		e("POST", "/switchover", "Performs or schedules a switchover. An immediate one returns when the new leader accepts writes.",
			"leader, candidate, member, site, scheduled_at, allow_degraded", "200 202 412 422 503", func(a *API, x *exchange) *textResponse {
				return a.postFailover(x, ops.Switchover)
			}),
		e("DELETE", "/switchover", "Cancels the scheduled switchover or, on the leader, one that is being prepared.", "", "200 404 409 503", (*API).deleteSwitchover),
		e("POST", "/failover", "Fails over to candidate, even if there is no leader, and returns when it accepts writes.",
			"candidate, member, leader", "200 412 503", func(a *API, x *exchange) *textResponse {
				return a.postFailover(x, ops.Failover)
			}),
		e("POST", "/restart", "Performs or schedules a restart of PostgreSQL if the given conditions hold. An immediate one returns when it is complete.",
			"schedule, role, postgres_version, timeout, restart_pending; optional", "200 202 409 422 500 503",
			(*API).postRestart),
		e("DELETE", "/restart", "Cancels the scheduled restart, and one that is being prepared.", "", "200 404", (*API).deleteRestart),
		e("POST", "/reinitialize", "Clones the replica again from another member and preserves its old data directory.",
			"force, from_leader; optional", "200 503", (*API).postReinitialize),
		cancel,
		upgrade,
		cancelUpgrade,
		verifyEndpoint(),
		e("POST", "/reload", "Reloads the local configuration, like SIGHUP, and lists the changes that have not taken effect. "+
			"An invalid configuration returns 422 and is not applied.", "", "202 422", (*API).postReload),
		e("POST", "/sigterm", "Returns Patroni's response but has no effect.", "", "202", func(*API, *exchange) *textResponse {
			return &textResponse{http.StatusAccepted, "shutdown scheduled"}
		}),
		e("POST", "/citus", "Citus is not supported.", "", "501", rejectCitusRequest),
		e("POST", "/mpp", "Citus is not supported. Unlike in Patroni, access control applies.", "", "501",
			rejectCitusRequest),
	}
}

func rejectCitusRequest(*API, *exchange) *textResponse {
	return &textResponse{http.StatusNotImplemented, "Citus is not supported"}
}

func memberEndpoints() []Endpoint {
	e := func(path, what, body, codes string, isExtension bool, serve func(*API, *exchange) *textResponse) Endpoint {
		return Endpoint{Method: "POST", Path: path, Role: RoleOperator, Description: what, Body: body, Codes: codes,
			Extension: isExtension, memberToMember: true, serve: serve}
	}
	transfer := e(api.WALPath, "Used by members to give a standby the WAL that the failed primary has not sent it.",
		"scope, leader, timeline, from, to, data, disconnected_from", "200 503", true, (*API).postWAL)
	transfer.Role = RoleAdmin // WAL can change any data.
	return []Endpoint{
		e("/failsafe", "Used by a Patroni leader to remain the primary during a DCS outage.", "name, conn_url, api_url, slots",
			"200 500 502", false, (*API).postFailsafe),
		e("/pgregent/grant", "Used by the leader to request a failsafe grant during a DCS outage.",
			"version, scope, from, to, epoch, counter, nonce, ttl", "200 409", true, (*API).postGrantOrVote),
		e("/pgregent/vote", "Used by a candidate to request a failsafe vote.", "version, scope, from, to, epoch, counter, ttl",
			"200 409", true, (*API).postGrantOrVote),
		e(api.PrewarmPath, "Used by the leader to have a standby load the primary's hot pages.",
			"scope, leader, seconds, throttled, pages", "200 503", true, (*API).postPrewarm),
		transfer,
		// The catalogs include password hashes, so all of access control applies, and every transfer is audited.
		{Method: "POST", Path: api.UpgradeStreamPath, Role: RoleAdmin, Body: "id", Codes: "200 403 404 503", Extension: true,
			Description: "Used by a standby to fetch the catalogs of the upgraded primary.", serve: (*API).postUpgradeStream},
	}
}

// buildRoutes indexes the endpoints by method and first path segment, which is how Patroni routes requests.
func buildRoutes() map[string]map[string]*Endpoint {
	table := map[string]map[string]*Endpoint{}
	list := Endpoints()
	for i := range list {
		e := &list[i]
		if e.serve == nil {
			continue
		}
		for m := range strings.SplitSeq(e.Method, ", ") {
			if table[m] == nil {
				table[m] = map[string]*Endpoint{}
			}
			table[m][firstSegment(e.Path)] = e
		}
	}
	return table
}

func firstSegment(path string) string {
	first, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	return first
}

// allowedMethods returns the Allow header for a first path segment.
func (a *API) allowedMethods(first string) string {
	allowed := []string{"GET", "HEAD", "OPTIONS"}
	for _, m := range []string{"DELETE", "PATCH", "POST", "PUT"} {
		if a.routes[m][first] != nil {
			allowed = append(allowed, m)
		}
	}
	return strings.Join(allowed, ", ")
}
