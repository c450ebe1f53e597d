package rest

import (
	"net/http"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/operation"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/failsaferpc"
	"github.com/pgregent/pgregent/internal/wire/promise"
	"github.com/pgregent/pgregent/internal/wire/topology"
	"github.com/pgregent/pgregent/postgres"
)

// Endpoint describes one endpoint of the REST API. The same table drives request routing, docs/rest.md and
// docs/reference/openapi.json.
type Endpoint struct {
	Method, Path string
	// ID is the operationId. Generated clients name their methods after it, so it must not change.
	ID          string
	Description string
	// Role is what a caller needs once access control is configured. With Options.ProtectReads, every read
	// needs at least RoleRead.
	Role Role
	// Extension reports whether the endpoint is a pgregent extension that Patroni does not have.
	Extension bool
	// MemberToMember reports whether the endpoint serves other members, and is not meant for tools.
	MemberToMember bool
	// IsHealthCheck marks an endpoint that stays public with Options.ProtectReads, but then omits its body.
	IsHealthCheck bool

	Query []Parameter
	// Body is a value of the type of the JSON request body, or nil if there is no body.
	Body         any
	BodyOptional bool
	// Result is a value of the type of a successful response, which is JSON unless the value is a MediaTypes. If it is
	// nil, the response is a sentence, like every error.
	Result any
	// Codes describes the status codes, except those of access control (401, 403, 429) and body validation (400, 411,
	// 413).
	Codes StatusCodeDescriptions

	// isPeerTraffic marks the routine requests of members. They are exempt from Options.AllowMembers, which depends on the
	// DCS, and are audited only if they are rejected or need RoleAdmin.
	isPeerTraffic bool
	// isSigned marks an endpoint that accepts the leader's signature in place of a login and a client certificate.
	isSigned bool
	// serve handles the request. It returns the response to send, or nil if it has already responded.
	serve func(*API, *exchange) *textResponse
}

// Parameter is a query parameter. Value is a value of its type. A bool is a flag that counts if it is present. A map
// stands for all parameters whose names begin with Name.
type Parameter struct {
	Name        string
	Value       any
	Description string
}

// StatusCodeDescriptions maps HTTP status codes to their meaning.
type StatusCodeDescriptions map[int]string

// MediaTypes lists the possible content types of a response that is not JSON. It is empty if there is no body.
type MediaTypes []string

// Meanings of status codes that several endpoints share.
const (
	dcsReadFailed   = "The DCS could not be read."
	dcsUnavailable  = "The DCS could not be read or written."
	concurrentWrite = "Another client changed the same key meanwhile. Try again."
	invalidSchedule = "The scheduled time is invalid or in the past."
	outcomeNotKnown = "The operation failed, its outcome is unknown, or the DCS is unavailable. The text says which."
)

var accept = Parameter{"accept", "", "The comma-separated codes of the findings whose risk is accepted."}

// Endpoints returns all endpoints in documentation order. Any other path is treated as a health check for GET, HEAD and
// OPTIONS, and returns 501 for other methods.
func Endpoints() []Endpoint {
	return slices.Concat(healthEndpoints(), readEndpoints(), writeEndpoints(), copyEndpoints(), restoreEndpoints(),
		backupEndpoints(), notificationEndpoints(), tokenEndpoints(), memberToMemberEndpoints())
}

// healthEndpoints returns the health checks. Those without a serve function are evaluated by healthCheckStatus.
func healthEndpoints() []Endpoint {
	lag := Parameter{"lag", "", "The largest replay lag of a replica in bytes, optionally with the unit B, kB, MB, GB or TB. " +
		"A value that cannot be parsed is ignored."}
	tags := Parameter{"tag_", map[string]string{}, "Each tag_NAME=VALUE must match one of the member's published tags."}
	check := func(path, id, description string, query ...Parameter) Endpoint {
		return Endpoint{Method: "GET, HEAD, OPTIONS", Path: path, ID: id, Description: description, IsHealthCheck: true,
			Query: query, Result: statusJSON{}, Codes: StatusCodeDescriptions{200: "The check passed.", 503: "The check failed."}}
	}
	liveness := check("/liveness", "checkLiveness",
		"200 if the last HA cycle started within ttl (2 * ttl on a replica), or the cluster is paused.")
	liveness.Result = MediaTypes{}
	liveness.serve = func(_ *API, x *exchange) *textResponse { return x.writeStatusCode(livenessStatus(x.report, x.now)) }
	readiness := check("/readiness", "checkReadiness",
		"200 on the leader, and on a streaming replica that is at most lag (by default, maximum_lag_on_failover) behind.",
		lag, Parameter{"mode", "", "Measures the lag of replayed WAL (apply, the default) or of received WAL (write)."})
	readiness.Result = MediaTypes{}
	readiness.serve = func(_ *API, x *exchange) *textResponse {
		return x.writeStatusCode(readinessStatus(x.report, x.query(), x.now))
	}
	return []Endpoint{
		check("/", "checkRoot", "Alias of /primary."),
		check("/primary", "checkPrimary", "200 on the leader once PostgreSQL accepts writes; also /master and /read-write."),
		check("/leader", "checkLeader", "200 on the member that holds the leader lock, even before it is promoted."),
		check("/standby-leader", "checkStandbyLeader", "200 on the leader of a standby cluster."),
		check("/replica", "checkReplica", "200 on a running replica without the tag noloadbalance, "+
			"unless its data is damaged or its collation library differs from that of the indexes.", lag, tags,
			Parameter{"replication_state", "", `The required replication state: "streaming" or "in archive recovery".`}),
		check("/read-only", "checkReadOnly", "200 if /primary or /replica returns 200.", lag, tags),
		check("/sync", "checkSync", "200 on a synchronous standby; also /synchronous.", lag, tags),
		check("/quorum", "checkQuorum", "200 on a quorum standby.", lag, tags),
		check("/async", "checkAsync", "200 on an asynchronous replica; also /asynchronous.", lag, tags),
		check("/read-only-sync", "checkReadOnlySync", "200 if /primary or /sync returns 200; also /read-only-synchronous.", lag, tags),
		check("/read-only-quorum", "checkReadOnlyQuorum", "200 if /primary or /quorum returns 200.", lag, tags),
		check("/health", "checkHealth", "200 if PostgreSQL is running and responds.", tags),
		liveness,
		readiness,
	}
}

func readEndpoints() []Endpoint {
	return []Endpoint{{
		Method: "GET", Path: "/patroni", ID: "getStatus", serve: (*API).getStatus,
		Description: "This member's status. Health checks return the same body.",
		Result:      statusJSON{},
		Codes:       StatusCodeDescriptions{200: "The status as of the latest HA cycle."},
	}, {
		Method: "GET", Path: "/cluster", ID: "getCluster", serve: (*API).getCluster,
		Description: "All members, read directly from the DCS.",
		Result:      ClusterView{},
		Codes:       StatusCodeDescriptions{200: "The members, sorted by name.", 502: dcsReadFailed},
	}, {
		Method: "GET", Path: "/history", ID: "getHistory", serve: (*API).getHistory,
		Description: "The timeline history.",
		Result:      [][]any{},
		Codes: StatusCodeDescriptions{200: "One array for each timeline that has ended: its ID, its last LSN as a number, the reason and, " +
			"if they are known, the time and the new leader."},
	}, {
		Method: "GET", Path: "/config", ID: "getConfig", serve: (*API).getConfig,
		Description: "The dynamic configuration. Commands and passwords are redacted except for the admin role.",
		Result:      dynamicConfig{},
		Codes:       StatusCodeDescriptions{200: "The configuration as this member last read it.", 502: "The configuration is missing or malformed."},
	}, {
		Method: "GET", Path: "/failsafe", ID: "getFailsafe", serve: (*API).getFailsafe,
		Description: "The failsafe list.",
		Result:      map[string]string{},
		Codes:       StatusCodeDescriptions{200: "The members' API URLs by name.", 502: "Failsafe mode is off."},
	}, {
		Method: "GET", Path: "/metrics", ID: "getMetrics", serve: (*API).getMetrics,
		Description: "Prometheus metrics.",
		Result:      MediaTypes{"text/plain"},
		Codes:       StatusCodeDescriptions{200: "The metrics in Prometheus's text format; see docs/reference/metrics.md."},
	}, {
		Method: "GET", Path: "/overview", ID: "getOverview", Extension: true, serve: (*API).getOverview,
		Description: "The result of `pgregent check` without probes, and the members' latest events.",
		Result:      api.Overview{},
		Codes:       StatusCodeDescriptions{200: "The summary, which is computed at most once per second.", 502: "The summary could not be computed."},
	}, {
		Method: "GET", Path: topology.Path, ID: "getTopology", Extension: true, serve: (*API).getTopology,
		Description: "The leader, and the members' addresses and roles, for proxies. With Accept: " + eventStreamContentType +
			", a stream with an event for each change. A proxy token replaces the role read.",
		Query: []Parameter{
			{topology.ParamID, "", "A random ID. The member lists the caller as a proxy while it has a stream with this ID, and " +
				"ends the stream unless the caller repeats the ID in another request at least once a minute."},
			{topology.ParamName, "", "The proxy's name."},
			{topology.ParamPrimary, "", "The member to which the proxy sends clients."},
			{topology.ParamPool, "", "If not empty, the stream announces each planned stop of the primary in the field cutover. The " +
				"leader first waits up to 2 s for its acknowledgment, and before that for the acknowledgment of the field preparation. " +
				"This requires a proxy token, or write access with the role operator."},
			{topology.ParamPaused, "", "The value of cutover or preparation that the proxy acknowledges."},
			{topology.ParamUnmoved, "", "The number of sessions that the proxy's pause has not moved."},
		},
		Result: topology.Snapshot{},
		Codes: StatusCodeDescriptions{200: "What this member knows, without a request to the DCS.",
			403: "The proxy token is invalid, or the caller may not set pool.", 503: "The member is starting, or too many streams are open."},
	}, {
		Method: "GET", Path: "/store", ID: "getDCSSnapshot", Extension: true, serve: serveSnapshot,
		Description: "This member's last snapshot of the DCS, for clients that cannot reach the DCS.",
		Query:       []Parameter{{"fresh", true, "Reads the DCS instead of returning the last snapshot."}},
		Result:      DCSSnapshot{},
		Codes: StatusCodeDescriptions{200: "The snapshot. Secrets are redacted except for the admin role.",
			503: "The member has no snapshot yet, or the fresh read failed."},
	}, {
		Method: "GET", Path: "/events", ID: "getEvents", Extension: true, serve: (*API).getEvents,
		Description: "This member's event log.",
		Query: []Parameter{
			{"since", "", "Omits the events before this RFC 3339 timestamp."},
			{"newest", 0, "Returns only this many of the latest events."},
		},
		Result: []events.Event{},
		Codes:  StatusCodeDescriptions{200: "The events, oldest first.", 400: "A parameter is invalid.", 503: "Other requests for events are in progress."},
	}, {
		Method: "GET", Path: "/decisions", ID: "getDecisions", Extension: true, serve: (*API).getDecisions,
		Description: "Recent HA decisions with their inputs.",
		Result:      []api.DecisionRecord{},
		Codes:       StatusCodeDescriptions{200: "The decisions, oldest first."},
	}, {
		Method: "GET", Path: "/operations", ID: "getOperations", Extension: true, serve: (*API).getOperations,
		Description: "This member's recent state changes and their phases.",
		Result:      []api.Transition{},
		Codes:       StatusCodeDescriptions{200: "The state changes, oldest first."},
	}, {
		Method: "GET", Path: api.ProbesPath, ID: "getProbes", Role: RoleRead, Extension: true, serve: (*API).getProbes,
		Description: "Tests a commit, logins, the state directory and the connections to other members.",
		Query: []Parameter{
			{"timeout", "", "How long the probes may take, from 1s to 20s. The default is 5s."},
			{"replication", true, "Tests only what a planned operation needs: the replication connections, the next start and unlogged tables."},
		},
		Result: api.Probes{},
		Codes:  StatusCodeDescriptions{200: "The results, including those of failed probes."},
	}, {
		Method: "GET", Path: "/diagnostics", ID: "getDiagnostics", Role: RoleRead, Extension: true, serve: (*API).getDiagnostics,
		Description: "Facts for `pgregent check`: disks, slots, standby lag, archiving, certificates, extensions and collation versions.",
		Query:       []Parameter{{"observed", true, "Returns only the facts that need no query."}},
		Result:      Diagnostics{},
		Codes:       StatusCodeDescriptions{200: "The facts."},
	}, {
		Method: "GET", Path: api.ComparisonPath, ID: "getComparison", Role: RoleRead, Extension: true, serve: (*API).getComparison,
		Description: "Compares the member's settings, libraries and locales with the leader's.",
		Result:      api.Comparison{},
		Codes:       StatusCodeDescriptions{200: "The differences."},
	}, {
		Method: "GET", Path: api.PlanPath, ID: "getPlan", Role: RoleRead, Extension: true, serve: (*API).getPlan,
		Description: "The plan of an operation, with its warnings and obstacles. Ask the leader. The fields of the operation's request " +
			"are further parameters.",
		Query: []Parameter{
			{"operation", "", "One of switchover (the default), failover, restart and demotion."},
			{"leader", "", "For a switchover, the member that must be the leader."},
			{"confirmed", "", "If present, a switchover or failover within a second uses the findings of this plan."},
			{"member", "", "A member to restart; may be repeated."},
			accept,
		},
		Result: api.PlanResponse{},
		Codes:  StatusCodeDescriptions{200: "The plan, which may be a refusal.", 400: "A parameter is invalid."},
	}, {
		Method: "GET", Path: RollingRestartPath, ID: "getRollingRestart", Extension: true, serve: (*API).getRollingRestart,
		Description: "The progress of the current rolling restart, or the outcome of the last one.",
		Result:      operation.RollingRestart{},
		Codes:       StatusCodeDescriptions{200: "The rolling restart.", 404: "No rolling restart has been requested.", 502: dcsReadFailed},
	}, {
		Method: "GET", Path: "/upgrade", ID: "getUpgrade", Role: RoleRead, Extension: true, serve: (*API).getUpgrade,
		Description: "The latest major upgrade, and each member's progress in it.",
		Result:      upgradeView{},
		Codes:       StatusCodeDescriptions{200: "The upgrade.", 404: "No upgrade has been requested.", 502: dcsReadFailed},
	}, {
		Method: "GET", Path: "/ui", ID: "getStatusPage", Extension: true, serve: (*API).getUI,
		Description: "The status page, or its live data with Accept: " + eventStreamContentType + ".",
		Result:      MediaTypes{"text/html", eventStreamContentType},
		Codes:       StatusCodeDescriptions{200: "The page or the stream.", 503: "Too many streams are open."},
	}, {
		Method: "GET", Path: heartbeatPath, ID: "getHeartbeat", Extension: true, MemberToMember: true, serve: (*API).getHeartbeat,
		Description: "With Accept: " + eventStreamContentType + ", heartbeats for a minute. Used by synchronous standbys.",
		Query:       []Parameter{{"interval", "", "The time between two heartbeats, from 33ms to 1s. The default is 200ms."}},
		Result:      MediaTypes{eventStreamContentType},
		Codes: StatusCodeDescriptions{200: "The stream, or no body without that header.", 400: "The interval is invalid.",
			503: "Too many streams are open."},
	}}
}

func writeEndpoints() []Endpoint {
	const (
		privileged     = " Settings that run commands require the admin role."
		unsafeDemotion = "The change to a standby cluster would empty unlogged tables, or the primary would not start again."
		unsupported    = "A setting is valid, but this version or this member's controller does not support it."
	)
	return []Endpoint{{
		Method: "PATCH", Path: "/config", ID: "patchConfig", Role: RoleOperator, serve: (*API).patchConfig,
		Description: "Updates the dynamic configuration. Objects are merged, other values are replaced, and null deletes a setting." +
			privileged,
		Query:  []Parameter{accept},
		Body:   dynamicConfig{},
		Result: dynamicConfig{},
		Codes: StatusCodeDescriptions{200: "The new configuration.", 409: concurrentWrite, 412: unsafeDemotion, 422: unsupported,
			503: "The cluster has no configuration yet, or the DCS is unavailable."},
	}, {
		Method: "PUT", Path: "/config", ID: "replaceConfig", Role: RoleOperator, serve: (*API).putConfig,
		Description: "Replaces the entire dynamic configuration." + privileged,
		Query:       []Parameter{accept, {"if_version", 0, "Refuses the change unless the key config still has this version in GET /store."}},
		Body:        dynamicConfig{},
		Result:      dynamicConfig{},
		Codes:       StatusCodeDescriptions{200: "The new configuration.", 409: concurrentWrite, 412: unsafeDemotion, 422: unsupported, 502: dcsUnavailable},
	}, {
		// The response has secrets, so all of access control applies, and every request is audited.
		Method: "POST", Path: protected.Path, ID: "readProtectedSettings", Role: RoleAdmin, Extension: true, serve: (*API).readProtected,
		Description: "Returns this member's protected pg_hba, pg_ident and parameters, with their secrets. It changes nothing.",
		Result:      protected.View{},
		Codes:       StatusCodeDescriptions{200: "The settings that the member has accepted.", 501: protectedUnsupported},
	}, {
		Method: "PUT", Path: protected.Path, ID: "replaceProtectedSettings", Role: RoleAdmin, Extension: true, serve: (*API).putProtected,
		Description: "Replaces the protected pg_hba, pg_ident and parameters. Each member reports protected_generation once it has applied them.",
		Body:        protected.Edit{},
		Result:      protected.View{},
		Codes: StatusCodeDescriptions{200: "The settings are stored, unless this was a dry run.", 409: concurrentWrite,
			412: "The member has no cluster key, or cannot read the stored settings.", 501: protectedUnsupported, 503: dcsUnavailable},
	}, {
		Method: "POST", Path: "/switchover", ID: "switchover", Role: RoleOperator,
		serve:       func(a *API, x *exchange) *textResponse { return a.postFailover(x, ops.Switchover) },
		Description: "Performs or schedules a switchover. An immediate one returns when the new leader accepts writes.",
		Body:        switchoverBody{},
		Codes: StatusCodeDescriptions{200: "The new leader accepts writes. The text names it, because it may not be the candidate.",
			202: "The switchover is scheduled.", 412: "The state of the cluster does not allow the switchover.",
			422: invalidSchedule, 503: outcomeNotKnown},
	}, {
		Method: "DELETE", Path: "/switchover", ID: "cancelSwitchover", Role: RoleOperator, serve: (*API).deleteSwitchover,
		Description: "Cancels the scheduled switchover or, on the leader, one that is being prepared.",
		Codes:       StatusCodeDescriptions{200: "The switchover was canceled.", 404: "No switchover is scheduled.", 409: concurrentWrite, 503: dcsUnavailable},
	}, {
		Method: "POST", Path: "/failover", ID: "failover", Role: RoleOperator,
		serve:       func(a *API, x *exchange) *textResponse { return a.postFailover(x, ops.Failover) },
		Description: "Fails over to candidate, even if there is no leader, and returns when it accepts writes.",
		Body:        failoverBody{},
		Codes: StatusCodeDescriptions{200: "The new leader accepts writes.", 412: "The state of the cluster does not allow the failover.",
			503: outcomeNotKnown},
	}, {
		Method: "POST", Path: "/restart", ID: "restart", Role: RoleOperator, serve: (*API).postRestart,
		Description: "Performs or schedules a restart of PostgreSQL if the given conditions hold. An immediate one returns when it is complete.",
		Body:        restartBody{}, BodyOptional: true,
		Codes: StatusCodeDescriptions{200: "PostgreSQL was restarted.", 202: "The restart is scheduled.", 409: "Another restart is scheduled.",
			422: invalidSchedule, 500: "A restart cannot be scheduled while the cluster is paused.",
			503: "A condition does not hold, the member is busy, or the restart is unsafe or has failed."},
	}, {
		Method: "DELETE", Path: "/restart", ID: "cancelRestart", Role: RoleOperator, serve: (*API).deleteRestart,
		Description: "Cancels the scheduled restart, and one that is being prepared.",
		Codes:       StatusCodeDescriptions{200: "The restart was canceled.", 404: "No restart is scheduled."},
	}, {
		Method: "POST", Path: RollingRestartPath, ID: "startRollingRestart", Role: RoleOperator, Extension: true,
		serve:       (*API).postRollingRestart,
		Description: "Starts or schedules a restart of all members, one at a time, and returns its steps without waiting for them.",
		Body:        rollingRestartBody{}, BodyOptional: true,
		Result: operation.RollingRestart{},
		Codes: StatusCodeDescriptions{200: "The plan of a dry run.", 202: "The rolling restart was started or scheduled.",
			409: "Another operation is in progress.", 412: "The state of the cluster does not allow a rolling restart.",
			422: invalidSchedule, 503: dcsUnavailable},
	}, {
		Method: "DELETE", Path: RollingRestartPath, ID: "cancelRollingRestart", Role: RoleOperator, Extension: true,
		serve:       (*API).deleteRollingRestart,
		Description: "Cancels the rolling restart, or dismisses a failed one.",
		Codes:       StatusCodeDescriptions{200: "The rolling restart was canceled.", 404: "There is none to cancel.", 503: dcsUnavailable},
	}, {
		Method: "POST", Path: "/reinitialize", ID: "reinitialize", Role: RoleOperator, serve: (*API).postReinitialize,
		Description: "Clones the replica again from another member and preserves its old data directory.",
		Body:        reinitializeBody{}, BodyOptional: true,
		Codes: StatusCodeDescriptions{200: "The reinitialization has started.", 503: "The member is the leader or is busy, or the cluster has no leader."},
	}, {
		Method: "DELETE", Path: "/reinitialize", ID: "cancelReinitialize", Role: RoleOperator, Extension: true,
		serve:       (*API).cancelReinitialize,
		Description: "Cancels a running or pending reinitialization.",
		Codes:       StatusCodeDescriptions{200: "The reinitialization was canceled.", 404: "There is none to cancel."},
	}, {
		// It needs the admin role because it runs the programs in bin_dir, and cannot be undone.
		Method: "POST", Path: "/upgrade", ID: "upgrade", Role: RoleAdmin, Extension: true, serve: (*API).postUpgrade,
		Description: "Begins a major upgrade of the cluster, removes the old version's files, or returns to the old version.",
		Body:        api.UpgradeRequest{},
		Result:      cluster.Upgrade{},
		Codes: StatusCodeDescriptions{202: "The request is in the DCS. GET /upgrade shows its progress.",
			412: "The state of the cluster does not allow the request.", 503: dcsUnavailable},
	}, {
		Method: "DELETE", Path: "/upgrade", ID: "cancelUpgrade", Role: RoleOperator, Extension: true, serve: (*API).deleteUpgrade,
		Description: "Cancels a major upgrade that has not been committed.",
		Result:      cluster.Upgrade{},
		Codes:       StatusCodeDescriptions{202: "The request is in the DCS.", 412: "No upgrade can be canceled.", 503: dcsUnavailable},
	}, {
		Method: "POST", Path: verifyPath, ID: "verify", Role: RoleOperator, Extension: true, serve: (*API).postVerify,
		Description: "Verifies this member's data files for `pgregent check --deep`, and returns the result. Disconnecting cancels it.",
		Body:        VerifyRequest{},
		Result:      postgres.Verification{},
		Codes:       StatusCodeDescriptions{200: "The result, which may report damage or be incomplete.", 501: "This member cannot verify its data."},
	}, {
		Method: "POST", Path: "/reload", ID: "reload", Role: RoleOperator, serve: (*API).postReload,
		Description: "Reloads the local configuration, like SIGHUP.",
		Codes: StatusCodeDescriptions{202: "The file was accepted. Lines after the first list the changes that have not taken effect.",
			422: "The file is invalid, and nothing was applied."},
	}, {
		Method: "POST", Path: "/sigterm", ID: "sigterm", Role: RoleOperator, serve: ignoreSigterm,
		Description: "Returns Patroni's response but has no effect.",
		Codes:       StatusCodeDescriptions{202: "Nothing was changed."},
	}, {
		Method: "POST", Path: "/citus", ID: "citus", Role: RoleOperator, serve: rejectCitusRequest,
		Description: "Citus is not supported.",
		Codes:       StatusCodeDescriptions{501: "Citus is not supported."},
	}, {
		Method: "POST", Path: "/mpp", ID: "mpp", Role: RoleOperator, serve: rejectCitusRequest,
		Description: "Citus is not supported. Unlike in Patroni, access control applies.",
		Codes:       StatusCodeDescriptions{501: "Citus is not supported."},
	}}
}

func ignoreSigterm(*API, *exchange) *textResponse {
	return &textResponse{http.StatusAccepted, "shutdown scheduled"}
}

func rejectCitusRequest(*API, *exchange) *textResponse {
	return &textResponse{http.StatusNotImplemented, "Citus is not supported"}
}

func memberToMemberEndpoints() []Endpoint {
	failsafeCodes := StatusCodeDescriptions{200: "The member's response, which may be a refusal.", 409: "The request is addressed to another member."}
	list := []Endpoint{{
		Method: "POST", Path: "/failsafe", ID: "acceptPatroniLeader", Role: RoleOperator, isPeerTraffic: true,
		serve:       (*API).postFailsafe,
		Description: "Used by a Patroni leader to remain the primary during a DCS outage.",
		Body:        failsaferpc.PatroniLeader{},
		Codes: StatusCodeDescriptions{200: "The member accepts the leader. The header lsn has its WAL position, if that is known.",
			500: "The member does not accept the leader.", 502: "Failsafe mode is off."},
	}, {
		Method: "POST", Path: "/pgregent/grant", ID: "requestGrant", Role: RoleOperator, Extension: true, isPeerTraffic: true,
		serve:       (*API).postGrantOrVote,
		Description: "Used by the leader to request a failsafe grant during a DCS outage.",
		Body:        failsaferpc.Request{},
		Result:      failsaferpc.Response{},
		Codes:       failsafeCodes,
	}, {
		Method: "POST", Path: promise.Path, ID: "requestPromise", Role: RoleOperator, Extension: true, isPeerTraffic: true, isSigned: true,
		serve:       (*API).postPromise,
		Description: "Used by the leader to extend its read lease. Its signature can replace the login.",
		Body:        promise.Request{},
		Result:      promise.Response{},
		Codes:       StatusCodeDescriptions{200: "The promise, or no signature if the member refuses."},
	}, {
		Method: "POST", Path: "/pgregent/vote", ID: "requestVote", Role: RoleOperator, Extension: true, isPeerTraffic: true,
		serve:       (*API).postGrantOrVote,
		Description: "Used by a candidate to request a failsafe vote.",
		Body:        failsaferpc.Request{},
		Result:      failsaferpc.Response{},
		Codes:       failsafeCodes,
	}, {
		Method: "POST", Path: api.PrewarmPath, ID: "prewarm", Role: RoleOperator, Extension: true, isPeerTraffic: true,
		serve:       (*API).postPrewarm,
		Description: "Used by the leader to have a standby load the primary's hot pages.",
		Body:        api.PrewarmRequest{},
		Result:      postgres.Warmth{},
		Codes:       StatusCodeDescriptions{200: "The pages that were loaded.", 503: "The member is busy, refuses the request, or failed to load the pages."},
	}, {
		// Both bodies are sealed with the cluster's key, so the role protects nothing but the member's CPU.
		Method: "POST", Path: protected.ExchangePath, ID: "exchangeProtectedSettings", Role: RoleOperator, Extension: true,
		isPeerTraffic: true,
		serve:         (*API).postProtectedExchange,
		Description:   "Used by members to agree on the newest protected settings.",
		Body:          sealedSettings{},
		Result:        sealedSettings{},
		Codes: StatusCodeDescriptions{200: "The newest settings that the member knows.",
			409: "The member's keys do not open the request.", 501: protectedUnsupported},
	}, {
		// It is a POST because reads may be open to everyone.
		Method: "POST", Path: api.HBAPath, ID: "readHBARules", Role: RoleOperator, Extension: true, isPeerTraffic: true,
		serve:       (*API).readHBARules,
		Description: "Used by a member's proxy to decide which clients it may forward to this member.",
		Result:      api.HBARules{},
		Codes: StatusCodeDescriptions{200: "The rules of pg_hba.conf for TCP connections, without their options.",
			501: "The member's controller does not provide the rules.", 503: "The rules in effect are unknown."},
	}, {
		// It needs the admin role because WAL can change any data.
		Method: "POST", Path: api.WALPath, ID: "appendWAL", Role: RoleAdmin, Extension: true, isPeerTraffic: true,
		serve:       (*API).postWAL,
		Description: "Used by members to give a standby the WAL that it lacks when there is no primary.",
		Body:        api.WALTransfer{},
		Codes:       StatusCodeDescriptions{200: "The standby's position includes the WAL.", 503: "The member is busy, refuses the WAL, or failed to write it."},
	}, {
		// The catalogs include password hashes, so all of access control applies, and every transfer is audited.
		Method: "POST", Path: api.UpgradeStreamPath, ID: "streamUpgrade", Role: RoleAdmin, Extension: true,
		serve:       (*API).postUpgradeStream,
		Description: "Used by a standby to fetch the catalogs of the upgraded primary.",
		Body:        api.UpgradeStreamRequest{},
		Result:      MediaTypes{"application/octet-stream", "application/json"},
		Codes: StatusCodeDescriptions{200: "The catalogs, or an empty JSON object if id is empty.", 404: "This member does not have the catalogs.",
			403: "Access control refuses the caller, or there is none and the caller's address is not a member's.",
			503: "The catalogs could not be read."},
	}}
	for i := range list {
		list[i].MemberToMember = true
	}
	return list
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
