package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/diagnose/check"
	"github.com/pgregent/pgregent/internal/sys/parallel"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// Diagnostics is everything that a cluster reports about itself, for a bug report. It may contain secrets, which
// `pgregent report` removes before it writes them to a support bundle.
//
// Experimental.
type Diagnostics struct {
	Check health.CheckResult
	// Snapshot is the content of the DCS. If DCSErr is set, it is a member's cached copy, or empty.
	Snapshot dcs.Snapshot
	DCSErr   error
	Members  []MemberDiagnostics
}

// MemberDiagnostics holds the responses of one member.
//
// Experimental.
type MemberDiagnostics struct {
	Name string
	// Agent and PostgreSQL describe the member's versions. They are empty if Status.Err reports that it is unreachable.
	Agent, PostgreSQL string
	// Status is the response to GET /patroni. The others are those of the endpoints with the same names. They are zero
	// for a member that is unreachable or runs Patroni.
	Status, Diagnostics, Decisions, Events RawResponse
}

// RawResponse is a response of a member's REST API, or the reason why there is none.
//
// Experimental.
type RawResponse struct {
	JSON json.RawMessage
	Err  error
}

// Diagnose is like [Client.Check], and also returns the data behind the check and the members' recent decisions and
// events. It waits at most 30 seconds longer for those.
//
// Experimental.
func (c *Client) Diagnose(ctx context.Context, o CheckOptions) (Diagnostics, error) {
	facts, err := c.collectCheckFacts(ctx, o)
	if err != nil {
		return Diagnostics{}, err
	}
	d := Diagnostics{Check: o.evaluate(facts), Snapshot: facts.Snapshot, DCSErr: facts.DCSErr}
	ctx, cancel := context.WithTimeout(ctx, 3*memberTimeout)
	defer cancel()
	d.Members = parallel.Map(facts.Members, func(m check.Member) MemberDiagnostics { return c.diagnoseMember(ctx, m) })
	return d, nil
}

func (c *Client) diagnoseMember(ctx context.Context, m check.Member) MemberDiagnostics {
	if m.Err != nil {
		return MemberDiagnostics{Name: m.Name, Status: RawResponse{Err: m.Err}}
	}
	d := MemberDiagnostics{Name: m.Name, Agent: m.AgentVersion(), PostgreSQL: m.PostgresVersion(),
		Status: c.fetchRawResponse(ctx, m.APIURL, "/patroni")}
	if m.Status.Pgregent == nil {
		return d
	}
	d.Diagnostics = newRawResponse(m.Diagnostics, m.DiagnosticsErr)
	d.Decisions = c.fetchRawResponse(ctx, m.APIURL, "/decisions")
	lines, err := c.rest.Events(ctx, m.APIURL, time.Time{}, 0)
	eventLog := []json.RawMessage{}
	for line := range bytes.Lines(lines) {
		eventLog = append(eventLog, line)
	}
	d.Events = newRawResponse(eventLog, err)
	return d
}

func newRawResponse(value any, err error) RawResponse {
	if err != nil {
		return RawResponse{Err: err}
	}
	encoded, err := json.Marshal(value)
	return RawResponse{JSON: encoded, Err: err}
}

// fetchRawResponse accepts any status code, because GET /patroni reports a stopped server with 503 and a valid body.
func (c *Client) fetchRawResponse(ctx context.Context, apiURL, path string) RawResponse {
	url, err := api.EndpointURL(apiURL, path)
	if err != nil {
		return RawResponse{Err: err}
	}
	r, err := c.rest.Send(ctx, http.MethodGet, url, nil)
	if err != nil {
		return RawResponse{Err: err}
	}
	var body json.RawMessage
	if err := json.Unmarshal([]byte(r.Text), &body); err != nil {
		return RawResponse{Err: fmt.Errorf("the response (HTTP status %d) is not JSON: %w", r.Code, err)}
	}
	return RawResponse{JSON: body}
}
