package postgres_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

// The numbers of the dynamic configuration are of type json.Number.
func TestHasFlag(t *testing.T) {
	for value, want := range map[any]bool{nil: false, false: false, "": false, 0: false, json.Number("0"): false, "false": true,
		1: true, json.Number("1"): true} {
		m := postgres.Method{Section: map[string]any{"keep_data": value}}
		require.Equal(t, want, m.HasFlag("keep_data"), "%#v", value)
	}
}
