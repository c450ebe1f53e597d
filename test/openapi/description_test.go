// Package openapi_test compares docs/reference/openapi.json with the handlers of a running cluster.
package openapi_test

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/security/join"
)

const descriptionFile = "../../docs/reference/openapi.json"

// loadDescription returns the description, with every object closed to undocumented fields. The published one allows them,
// so that generated clients work with later versions.
func loadDescription(t *testing.T) *openapi3.T {
	t.Helper()
	text, err := os.ReadFile(descriptionFile)
	require.NoError(t, err)
	var document map[string]any
	require.NoError(t, json.Unmarshal(text, &document))
	for _, schema := range document["components"].(map[string]any)["schemas"].(map[string]any) {
		if schema := schema.(map[string]any); schema["properties"] != nil {
			schema["additionalProperties"] = false
		}
	}
	text, err = json.Marshal(document)
	require.NoError(t, err)
	description, err := openapi3.NewLoader().LoadFromData(text)
	require.NoError(t, err)
	return description
}

// operations returns the operations of a description by method and path, such as "GET /cluster".
func operations(description *openapi3.T) map[string]*openapi3.Operation {
	all := map[string]*openapi3.Operation{}
	for path, item := range description.Paths.Map() {
		for method, operation := range item.Operations() {
			all[method+" "+path] = operation
		}
	}
	return all
}

func TestDescriptionIsValid(t *testing.T) {
	description, err := openapi3.NewLoader().LoadFromFile(descriptionFile)
	require.NoError(t, err)
	require.NoError(t, description.Validate(t.Context()))
	for name, operation := range operations(description) {
		require.NotEmpty(t, operation.OperationID, name)
	}
}

func TestEveryRouteIsDescribed(t *testing.T) {
	described := operations(loadDescription(t))
	for _, e := range rest.Endpoints() {
		for method := range strings.SplitSeq(e.Method, ", ") {
			require.Contains(t, described, method+" "+e.Path)
			delete(described, method+" "+e.Path)
		}
	}
	require.Empty(t, described, "these operations have no route")
}

// The daemon passes the paths under join.PathPrefix to another handler on the same port, which would hide a route there.
func TestJoinProtocolIsDeclaredPrivate(t *testing.T) {
	description := loadDescription(t)
	require.Contains(t, description.Info.Description, join.PathPrefix)
	for path := range description.Paths.Map() {
		require.False(t, strings.HasPrefix(path, join.PathPrefix), path)
	}
}
