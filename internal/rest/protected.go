package rest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/internal/format/redact"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/wire/api"
)

const protectedUnsupported = "The handler was created without the protected settings."

var errStarting = &api.Refusal{Text: "the member is starting", Err: api.ErrUnavailable}

var noProtectedSettings = &textResponse{http.StatusNotImplemented, "this member does not keep protected settings"}

// sealedSettings is the protected settings in the form that members exchange.
type sealedSettings struct {
	// Format is the version of this form.
	Format int `json:"format"`
	protected.Envelope
}

// postProtectedExchange handles protected.ExchangePath.
func (a *API) postProtectedExchange(x *exchange) *textResponse {
	body, rejection := x.readBodyUpTo(protected.MaxSealedSize, false)
	if rejection != nil {
		return rejection
	}
	if err := json.Unmarshal(body, new(sealedSettings)); err != nil {
		return badRequest("invalid request body: %s", truncate(err.Error()))
	}
	if a.services.Protected == nil {
		return noProtectedSettings
	}
	sealed, err := a.services.Protected.Exchange(body)
	if err != nil {
		return &textResponse{http.StatusConflict, err.Error()}
	}
	return x.writeResponse(http.StatusOK, "application/json", sealed)
}

// authorizeProtected admits only an authenticated administrator. The protected settings hold secrets and run commands even
// with forbid_dcs_commands, so an API without access control does not serve them.
func (a *API) authorizeProtected(x *exchange) *textResponse {
	switch {
	case a.services.Protected == nil:
		return noProtectedSettings
	case x.settings.lacksUsers() && x.signedBodyDigest == "" && x.caller.token.ID == "":
		return &textResponse{http.StatusForbidden, "the protected settings need access control; set restapi.authentication on all members"}
	case !x.maySeeSecrets():
		return &textResponse{http.StatusForbidden, fmt.Sprintf("this request requires role admin; you have role %s", x.caller.role)}
	case !a.awaitProtected():
		return x.refuse(errStarting)
	}
	return nil
}

// awaitProtected waits briefly for the protected settings, and reports whether they are loaded. A starting member serves the
// API while it still waits for the DCS. Without the settings, it would wrongly answer that there are no backups or tokens.
func (a *API) awaitProtected() bool {
	if a.services.Protected == nil {
		return true
	}
	select {
	case <-a.services.Protected.Started():
		return true
	case <-time.After(2 * time.Second):
		return false
	}
}

// readProtected handles POST /protected.
func (a *API) readProtected(x *exchange) *textResponse {
	if rejection := a.authorizeProtected(x); rejection != nil {
		return rejection
	}
	return x.writeJSON(a.services.Protected.View())
}

// putProtected handles PUT /protected.
func (a *API) putProtected(x *exchange) *textResponse {
	var edit protected.Edit
	if rejection := a.authorizeProtected(x); rejection != nil {
		return rejection
	}
	if rejection := x.readStrictJSON(&edit); rejection != nil {
		return rejection
	}
	x.auditDetails = map[string]any{"generation": edit.Generation, "dry_run": edit.DryRun}
	if edit.Author != "" {
		edit.Author = redact.Printable(edit.Author) + ", as "
	}
	edit.Author += x.describeCaller()
	if err := a.services.Protected.Edit(x.req.Context(), edit); err != nil {
		return failoverErrorResponse(err)
	}
	return x.writeJSON(a.services.Protected.View())
}
