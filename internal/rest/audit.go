package rest

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/internal/format/pyvalue"
)

// auditLine is one entry of the audit log. It contains nothing that could be a password: only the names of
// authenticated users, and only numeric and boolean setting values.
type auditLine struct {
	Time      string  `json:"time"` // arrival time in UTC
	RequestID string  `json:"request_id"`
	User      string  `json:"user"` // user name or certificate common name; empty if anonymous
	Role      string  `json:"role"` // the caller's role
	Cert      string  `json:"certificate,omitempty"`
	From      string  `json:"from"`     // address and port
	Endpoint  string  `json:"endpoint"` // method and endpoint
	Details   any     `json:"details,omitempty"`
	Outcome   string  `json:"outcome"` // accepted, refused, or failed
	Code      int     `json:"code"`
	Response  string  `json:"response,omitempty"`
	Seconds   float64 `json:"seconds"`
}

// writeAuditLog writes the request to the audit log and to the regular log. Requests between members are recorded only
// if they were not accepted: they are not operator actions, and a failsafe response must not wait for the disk. The
// exception is one that needs the admin role.
func (x *exchange) writeAuditLog() {
	outcome := auditOutcome(x.statusCode)
	what := x.req.Method + " " + x.endpoint.Path
	if x.endpoint.isPeerTraffic && x.endpoint.Role != RoleAdmin && outcome == "accepted" {
		return
	}
	level := slog.LevelInfo
	if outcome != "accepted" {
		level = slog.LevelWarn
	}
	x.settings.Log.Log(x.req.Context(), level, "REST API request", "request", what, "user", x.caller.name,
		"from", x.req.RemoteAddr, "outcome", outcome, "status", x.statusCode, "response", truncate(x.responseText),
		"request_id", x.requestID)
	if x.settings.Audit == nil {
		return
	}
	line, err := pyvalue.EncodeJSON(auditLine{
		Time: x.now.UTC().Format(time.RFC3339Nano), RequestID: x.requestID, User: x.caller.name, Role: x.caller.role.String(),
		Cert: x.caller.certCommonName,
		From: x.req.RemoteAddr, Endpoint: what, Details: x.auditDetails, Outcome: outcome, Code: x.statusCode, Response: truncate(x.responseText),
		Seconds: time.Since(x.now).Round(time.Microsecond).Seconds(),
	})
	if err == nil {
		err = x.settings.auditLog.Output(0, string(line)) // log.Logger serializes the writes
	}
	if err != nil {
		x.settings.Log.Error("failed to write audit log", "request_id", x.requestID, "error", err)
	}
}

// auditOutcome classifies a status code. Code 0 means that the handler panicked. A valid request that could not be
// completed counts as failed.
func auditOutcome(code int) string {
	switch {
	case code == 0 || code == http.StatusBadGateway || code == http.StatusServiceUnavailable:
		return "failed"
	case code < http.StatusBadRequest:
		return "accepted"
	}
	return "refused"
}

func truncate(s string) string {
	if len(s) > 200 {
		return s[:200] + "..."
	}
	return s
}
