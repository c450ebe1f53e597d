package openapi_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/hatest"
	"github.com/pgregent/pgregent/ha/rest"
	internalrest "github.com/pgregent/pgregent/internal/rest"
)

func TestMain(m *testing.M) {
	openapi3filter.RegisterBodyDecoder("text/html", openapi3filter.PlainBodyDecoder)
	openapi3filter.RegisterBodyDecoder("application/sql", openapi3filter.PlainBodyDecoder)
	m.Run()
}

const password = "secret"

// client sends requests to the members of a cluster, and fails the test if a response differs from the description.
type client struct {
	t           *testing.T
	cluster     *hatest.Cluster
	description *openapi3.T
	user        string // the name of a role, or empty for no credentials
	// services, if not nil, replaces the services of the members.
	services *internalrest.Services

	// accepted holds the parameters and fields of the requests that were found valid, by method and path.
	accepted map[string]map[string]any
	// succeeded holds the methods and paths that have returned a 2xx status code.
	succeeded map[string]bool
}

func newClient(t *testing.T, cluster *hatest.Cluster) *client {
	return &client{t: t, cluster: cluster, description: loadDescription(t), user: "admin",
		accepted: map[string]map[string]any{}, succeeded: map[string]bool{}}
}

// as returns a client with other credentials.
func (c *client) as(user string) *client {
	other := *c
	other.user = user
	return &other
}

func handlerOptions() rest.Options {
	o := rest.Options{ProtectReads: true}
	for _, role := range []rest.Role{rest.RoleRead, rest.RoleOperator, rest.RoleAdmin} {
		o.Credentials = append(o.Credentials, rest.Credential{Name: role.String(), Password: password, Role: role})
	}
	return o
}

// newRequest returns the request that a line such as "GET /events?newest=1" describes.
func (c *client) newRequest(line, body string) *http.Request {
	method, target, _ := strings.Cut(line, " ")
	req := httptest.NewRequestWithContext(c.t.Context(), method, target, strings.NewReader(body))
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Content-Length", strconv.Itoa(len(body)))
	}
	if c.user != "" {
		req.SetBasicAuth(c.user, password)
	}
	return req
}

func (c *client) validationInput(req *http.Request) *openapi3filter.RequestValidationInput {
	item := c.description.Paths.Value(req.URL.Path)
	require.NotNil(c.t, item, req.URL.Path)
	route := &routers.Route{Spec: c.description, Path: req.URL.Path, PathItem: item, Method: req.Method,
		Operation: item.GetOperation(req.Method)}
	require.NotNil(c.t, route.Operation, "%s %s", req.Method, req.URL.Path)
	return &openapi3filter.RequestValidationInput{Request: req, Route: route,
		Options: &openapi3filter.Options{AuthenticationFunc: openapi3filter.NoopAuthenticationFunc}}
}

// exchange sends a request, which may be invalid, and checks the status code, content type and body of the response.
func (c *client) exchange(member string, req *http.Request) (code int, text string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(req.Context(), time.Minute) // ends a stream
	defer cancel()
	recorder := httptest.NewRecorder()
	handler := c.cluster.Node(member).Handler(handlerOptions())
	if c.services != nil {
		handler.(*internalrest.API).WithServices(*c.services)
	}
	handler.ServeHTTP(recorder, req.WithContext(ctx))
	code, text = recorder.Code, recorder.Body.String()

	name := req.Method + " " + req.URL.Path
	input := c.validationInput(req)
	responses := input.Route.Operation.Responses
	if !assert.NotNil(c.t, responses.Status(code), "%s: status %d is not described: %s", name, code, text) {
		return code, text
	}
	c.succeeded[name] = c.succeeded[name] || code < http.StatusMultipleChoices

	content := responses.Status(code).Value.Content
	mayBeEmpty := len(content) == 0 || name == "GET /heartbeat" || c.user == "" && code != http.StatusUnauthorized
	if text == "" && mayBeEmpty {
		return code, text
	}
	assert.NotNil(c.t, content.Get(recorder.Header().Get("Content-Type")), "%s: %d: content type %q is not described",
		name, code, recorder.Header().Get("Content-Type"))
	assert.NoError(c.t, openapi3filter.ValidateResponse(c.t.Context(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: input,
		Status:                 code,
		Header:                 recorder.Header(),
		Body:                   io.NopCloser(recorder.Body),
	}), "%s: %d", name, code)
	return code, text
}

// send is like exchange for a request that the description allows. The member must not reject it as malformed.
func (c *client) send(member, line, body string) (code int, text string) {
	c.t.Helper()
	assert.NoError(c.t, openapi3filter.ValidateRequest(c.t.Context(), c.validationInput(c.newRequest(line, body))), line)
	req := c.newRequest(line, body)
	code, text = c.exchange(member, req)
	assert.NotEqual(c.t, http.StatusBadRequest, code, "%s %s: %s", line, body, text)

	name := req.Method + " " + req.URL.Path
	fields := c.accepted[name]
	if fields == nil {
		fields = map[string]any{}
		c.accepted[name] = fields
	}
	if body != "" {
		require.NoError(c.t, json.Unmarshal([]byte(body), &fields))
	}
	for parameter := range req.URL.Query() {
		fields[parameter] = true
	}
	return code, text
}

// expect is like send, and also checks the status code.
func (c *client) expect(want int, member, line, body string) {
	c.t.Helper()
	code, text := c.send(member, line, body)
	assert.Equal(c.t, want, code, "%s %s: %.300s", line, body, text)
}
