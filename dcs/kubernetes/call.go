package kubernetes

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
	"github.com/pgregent/pgregent/dcs/internal/settings"
)

// object is the metadata of a Kubernetes object. Only metadata is requested, because a list of full Pods is a hundred
// times larger.
type object struct {
	Metadata struct {
		Name        string               `json:"name,omitempty"`
		UID         string               `json:"uid,omitempty"`
		Version     string               `json:"resourceVersion,omitempty"`
		Labels      map[string]string    `json:"labels,omitempty"`
		Annotations map[string]string    `json:"annotations,omitempty"`
		Managed     []managedFieldsEntry `json:"managedFields,omitempty"`
	} `json:"metadata"`
}

// managedFieldsEntry is a managedFields entry, the server's record of which client wrote which fields. The entries are
// as large as the annotations and are sent with every response and event.
type managedFieldsEntry struct {
	Operation string `json:"operation,omitempty"`
}

// resourceVersion returns the object's resourceVersion as a number.
func (o object) resourceVersion() int64 { return parseResourceVersion(o.Metadata.Version) }

// hasUnusedManagedFields reports whether the object has managedFields that can be dropped, because only server-side
// apply needs them.
func (o object) hasUnusedManagedFields() bool {
	return len(o.Metadata.Managed) > 0 && !slices.ContainsFunc(o.Metadata.Managed, func(m managedFieldsEntry) bool {
		return m.Operation != "Update"
	})
}

// response is an object, a list, or a Status that describes an error.
type response struct {
	object
	Kind    string   `json:"kind"`
	Items   []object `json:"items"`
	Reason  string   `json:"reason"`
	Message string   `json:"message"`
	Details struct {
		Causes []struct {
			Field string `json:"field"`
		} `json:"causes"`
	} `json:"details"`
}

// isInvalidFieldError reports whether the request was rejected for an invalid field. A patch that does not match the
// object's current state has the same status code.
func (a response) isInvalidFieldError() bool {
	return len(a.Details.Causes) > 0 && a.Details.Causes[0].Field != ""
}

// request is an API request within the cluster's namespace.
type request struct {
	method      string
	apiGroup    string // API group path; empty for the core group
	path        string // "endpoints/demo"
	query       url.Values
	contentType string // content type of the body; empty if there is none
	body        any
}

// Content types of request bodies.
const (
	formatJSON       = "application/json"
	formatMergePatch = "application/merge-patch+json"
	formatJSONPatch  = "application/json-patch+json"
	formatApply      = "application/apply-patch+yaml" // also creates the object
)

// Rejections by the server, in addition to the errors of package dcs.
var (
	errObjectModified      = errors.New("the object was modified concurrently")
	errObjectNotFound      = errors.New("the object does not exist")
	errInvalidRequest      = errors.New("the API server rejected the change as invalid")
	errResourceVersionGone = errors.New("the resource version is too old")
	errNotKubernetes       = errors.New("the server is not a Kubernetes API server")
)

// call makes a hedged request (see package hedged) and returns by the deadline of ctx.
func (s *Store) call(ctx context.Context, m hedged.RetryPolicy, r request) (response, error) {
	caller := &hedged.Caller[*endpoint]{Endpoints: s.pool.All, Deprioritize: s.pool.deprioritize, OnSlowResponse: s.pool.closeIdleConnections, StoreContext: s.ctx,
		Timeout: s.config.Timeout}
	return hedged.Do(ctx, caller, m, func(ctx context.Context, e *endpoint, sent *atomic.Bool) (response, hedged.Verdict,
		error) {
		if err := e.checkThrottled(); err != nil {
			return response{}, hedged.Failed, err
		}
		trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sent.Store(true) }}
		resp, err := s.send(httptrace.WithClientTrace(ctx, trace), s.pool.client, e, r)
		if err != nil {
			return response{}, classifyTransportError(err, sent.Load()), err
		}
		defer func() { _ = resp.Body.Close() }()
		var a response
		text, err := io.ReadAll(resp.Body)
		if err == nil {
			err = json.Unmarshal(text, &a)
		}
		v, err := classifyResponse(e, resp, a, err)
		return a, v, err
	})
}

// send sends a request to one server.
func (s *Store) send(ctx context.Context, by *http.Client, e *endpoint, r request) (*http.Response, error) {
	var body io.Reader
	if r.contentType != "" {
		text, err := json.Marshal(r.body)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(text)
	}
	token, err := s.config.token(ctx)
	if err != nil {
		return nil, err
	}
	address := e.url + cmp.Or(r.apiGroup, "/api/v1") + "/namespaces/" + s.config.namespace() + "/" + r.path + "?" +
		r.query.Encode()
	req, err := http.NewRequestWithContext(ctx, r.method, address, body)
	if err != nil {
		return nil, err
	}
	what := "PartialObjectMetadata"
	if r.method == http.MethodGet && !r.query.Has("watch") && !strings.Contains(r.path, "/") {
		what += "List"
	}
	req.Header.Set("Accept", "application/json;as="+what+";g=meta.k8s.io;v=v1")
	req.Header.Set("User-Agent", "pgregent")
	if r.contentType != "" {
		req.Header.Set("Content-Type", r.contentType)
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	return by.Do(req)
}

// classifyTransportError classifies a request that got no response.
func classifyTransportError(err error, sent bool) hedged.Verdict {
	var invalid *tls.CertificateVerificationError
	switch {
	case sent:
		return hedged.Unknown
	case errors.Is(err, settings.ErrTLSFiles), errors.As(err, &invalid):
		return hedged.Misconfigured
	}
	return hedged.Failed
}

// classifyResponse classifies a response; broken is the error from reading it. Only the API server's own Status counts
// as a rejection, because a proxy can return an error for a write that the API server has applied (hazard C1). When in
// doubt, the outcome is unknown.
//
// Authentication and authorization errors occur before anything is applied. They may be temporary, for example on a
// server that has not loaded its roles yet, so they are retried until the deadline.
func classifyResponse(e *endpoint, resp *http.Response, a response, broken error) (hedged.Verdict, error) {
	code := resp.StatusCode
	if code == http.StatusTooManyRequests { // also from a proxy, which has not forwarded the request
		seconds, _ := strconv.Atoi(resp.Header.Get("Retry-After"))
		b := &throttleResponse{receivedAt: time.Now(), retryAfter: time.Duration(max(seconds, 1)) * time.Second}
		e.lastThrottle.Store(b)
		return hedged.Failed, b
	}
	own := broken == nil && a.Kind == "Status"
	serverErr := fmt.Errorf("%d %s", code, a.Message)
	switch {
	case code < 300 && broken == nil:
		return hedged.Done, nil
	case code < 300, code >= 500:
		return hedged.Unknown, errors.Join(serverErr, broken)
	case !own:
		return hedged.Misconfigured, fmt.Errorf("%w (status %d)", errNotKubernetes, code)
	case code == http.StatusUnauthorized:
		return hedged.Failed, fmt.Errorf("the API server rejected the token or certificate: %w", serverErr)
	case code == http.StatusForbidden:
		return hedged.Failed, fmt.Errorf("the service account or user lacks an RBAC permission: %w", serverErr)
	case code == http.StatusNotFound:
		return hedged.Refused, fmt.Errorf("%w: %w", errObjectNotFound, serverErr)
	case code == http.StatusConflict:
		return hedged.Refused, fmt.Errorf("%w: %w", errObjectModified, serverErr)
	case code == http.StatusGone:
		return hedged.Refused, fmt.Errorf("%w: %w", errResourceVersionGone, serverErr)
	case code == http.StatusRequestEntityTooLarge, strings.Contains(a.Message, "Too long"):
		return hedged.Refused, fmt.Errorf("%w: %w", dcs.ErrTooLarge, serverErr)
	case code == http.StatusUnprocessableEntity && !a.isInvalidFieldError():
		return hedged.Refused, fmt.Errorf("%w: %w", errInvalidRequest, serverErr)
	}
	return hedged.Refused, serverErr
}
