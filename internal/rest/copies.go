package rest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/internal/format/redact"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// Copies is the service that keeps a member's restored copies. Package restores implements and documents it.
type Copies interface {
	Start(ctx context.Context, r api.CopyRequest) (api.Copy, error)
	List(ctx context.Context, id string) (api.Copies, error)
	Claim(ctx context.Context, c api.CopyClaim) (api.Copy, error)
	Discard(ctx context.Context, id string) error
	Dump(ctx context.Context, r api.DumpRequest, w io.Writer) error
}

const cannotRestore = "This member cannot restore backups."

var noCopies = &textResponse{http.StatusNotImplemented, "this member cannot restore backups; " + restoreRemedy}

var restoreRemedy = "it needs a backup tool, and the program must " + feature.Remedy("restore")

func copyEndpoints() []Endpoint {
	const notReady = "There is no such copy, or it is not ready."
	list := []Endpoint{{
		Method: "GET", Path: api.CopiesPath, ID: "getCopies", Role: RoleRead, serve: (*API).getCopies,
		Description: "The copies that this member has restored or is restoring, and its free space.",
		Query:       []Parameter{{"id", "", "Returns only the copy with this ID, and no free space."}},
		Result:      api.Copies{},
		Codes:       StatusCodeDescriptions{200: "The copies.", 503: "The member has not read its records yet."},
	}, {
		Method: "POST", Path: api.CopiesPath, ID: "createCopy", Role: RoleAdmin, serve: (*API).postCopies,
		Description: "Begins to restore a read-only copy of an earlier time next to this member's server.",
		Body:        api.CopyRequest{},
		Result:      api.Copy{},
		Codes: StatusCodeDescriptions{202: "The request is saved, or repeats an earlier one. GET /copies shows its progress and its outcome.",
			503: "The request could not be saved."},
	}, {
		Method: "PATCH", Path: api.CopiesPath, ID: "claimCopy", Role: RoleAdmin, serve: (*API).patchCopies,
		Description: "Sets when a copy expires. A later request for a moving target, such as the latest commit, gets a new copy.",
		Body:        api.CopyClaim{},
		Result:      api.Copy{},
		Codes:       StatusCodeDescriptions{200: "The copy.", 412: notReady},
	}, {
		Method: "DELETE", Path: api.CopiesPath, ID: "discardCopy", Role: RoleAdmin, serve: (*API).deleteCopies,
		Description: "Cancels the restore of a copy or stops the copy, and removes its files.",
		Query:       []Parameter{{"id", "", "The ID of the copy. It is required."}},
		Codes: StatusCodeDescriptions{200: "The copy no longer exists.", 400: "The ID is missing.",
			503: "The removal has failed. The member tries again."},
	}, {
		Method: "POST", Path: api.DumpPath, ID: "dumpTables", Role: RoleAdmin, serve: (*API).postDump,
		Description: "Returns a psql script that creates and fills tables as they are in a copy. Anonymous callers are refused.",
		Body:        api.DumpRequest{},
		Result:      MediaTypes{"application/sql"},
		Codes: StatusCodeDescriptions{200: "The script, which is one transaction. After a failure, the connection is aborted before its COMMIT.",
			403: "The caller is not an authenticated admin, which includes every caller of a member without access control.",
			412: notReady + " Or a table is unlogged, and allow_partial is not set.", 503: "The tables could not be dumped."},
	}, loadEndpoint()}
	for i := range list {
		list[i].Extension = true
		list[i].Codes[http.StatusNotImplemented] = cannotRestore
	}
	return list
}

// Copies returns a member's copies. A member that cannot restore backups has none.
func (c *Client) Copies(ctx context.Context, apiURL string) (list api.Copies, err error) {
	_, r, err := c.get(ctx, apiURL, api.CopiesPath, "")
	if err != nil || r.Code == http.StatusNotImplemented {
		return list, err
	}
	if r.Code != http.StatusOK || json.Unmarshal([]byte(r.Text), &list) != nil {
		return api.Copies{}, fmt.Errorf("rest: GET %s: unexpected response with HTTP status %d: %s", api.CopiesPath, r.Code,
			redact.Printable(r.Text))
	}
	return list, nil
}

func (a *API) getCopies(x *exchange) *textResponse {
	if a.services.Copies == nil {
		return noCopies
	}
	list, err := a.services.Copies.List(x.req.Context(), x.query().Get("id"))
	return x.writeResult(http.StatusOK, list, err)
}

func (a *API) postCopies(x *exchange) *textResponse {
	var r api.CopyRequest
	if rejection := x.readStrictJSON(&r); rejection != nil {
		return rejection
	}
	x.auditDetails = r
	if a.services.Copies == nil {
		return noCopies
	}
	accepted, err := a.services.Copies.Start(x.req.Context(), r)
	return x.writeResult(http.StatusAccepted, accepted, err)
}

func (a *API) patchCopies(x *exchange) *textResponse {
	var claim api.CopyClaim
	if rejection := x.readStrictJSON(&claim); rejection != nil {
		return rejection
	}
	x.auditDetails = claim
	if a.services.Copies == nil {
		return noCopies
	}
	claimed, err := a.services.Copies.Claim(x.req.Context(), claim)
	return x.writeResult(http.StatusOK, claimed, err)
}

func (a *API) deleteCopies(x *exchange) *textResponse {
	id := x.query().Get("id")
	if id == "" {
		return badRequest("id: the parameter is required")
	}
	x.auditDetails = map[string]string{"id": truncate(id)}
	if a.services.Copies == nil {
		return noCopies
	}
	x.suspendWriteDeadline()
	err := a.services.Copies.Discard(x.req.Context(), id)
	x.extendWriteDeadline()
	if err != nil {
		return failoverErrorResponse(err)
	}
	return &textResponse{http.StatusOK, "discarded"}
}

func (a *API) postDump(x *exchange) *textResponse {
	// Without access control every caller is an admin, and a dump bypasses pg_hba.conf and all privileges.
	if !x.maySeeSecrets() {
		return &textResponse{http.StatusForbidden,
			"a member sends data only to an authenticated admin; set restapi.authentication, or run pg_dump against the copy"}
	}
	var r api.DumpRequest
	if rejection := x.readStrictJSON(&r); rejection != nil {
		return rejection
	}
	x.auditDetails = r
	if a.services.Copies == nil {
		return noCopies
	}
	x.suspendWriteDeadline()
	err := a.services.Copies.Dump(x.req.Context(), r, dumpWriter{x})
	x.extendWriteDeadline()
	switch hasBegun := x.statusCode == http.StatusOK; {
	case err == nil:
		return nil
	case hasBegun:
		x.statusCode, x.responseText = http.StatusServiceUnavailable, err.Error()
		panic(http.ErrAbortHandler) // The client must not take the truncated response for a complete one.
	}
	return failoverErrorResponse(err)
}

// dumpWriter begins the response with the first write, so that an earlier error still gets its own status.
type dumpWriter struct{ x *exchange }

func (d dumpWriter) Write(p []byte) (int, error) {
	if d.x.statusCode == 0 {
		d.x.w.Header().Set("Content-Type", "application/sql")
		d.x.statusCode = http.StatusOK
	}
	// This fails only if there is no connection, as in tests.
	_ = http.NewResponseController(d.x.w).SetWriteDeadline(time.Now().Add(dumpStallTimeout))
	return d.x.w.Write(p)
}

// dumpStallTimeout is how long either side of a dump waits for the other. It is generous because the client may be feeding a
// server that builds an index, and pg_dump is silent while it reads the catalogs.
const dumpStallTimeout = 15 * time.Minute

// OpenDump fetches a dump from the member at apiURL. A refusal is a *ResponseError. A read returns io.EOF only after the
// complete dump. The caller must close the result.
func (c *Client) OpenDump(ctx context.Context, apiURL string, r api.DumpRequest) (io.ReadCloser, error) {
	stream, err := c.openStream(ctx, apiURL, api.DumpPath, r, dumpStallTimeout)
	if err != nil {
		return nil, err
	}
	return &dumpBody{ReadCloser: stream}, nil
}

// dumpBody fails unless the response ends with api.DumpEnd. HTTP's framing is not enough, because a proxy may end a response
// properly after it has lost the member.
type dumpBody struct {
	io.ReadCloser
	tail []byte
}

func (d *dumpBody) Read(p []byte) (int, error) {
	n, err := d.ReadCloser.Read(p)
	d.tail = append(d.tail, p[max(0, n-len(api.DumpEnd)):n]...)
	d.tail = d.tail[max(0, len(d.tail)-len(api.DumpEnd)):]
	if errors.Is(err, io.EOF) && !bytes.Equal(d.tail, []byte(api.DumpEnd)) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("the dump is incomplete (the member's log may say why): %w", err)
	}
	return n, err
}
