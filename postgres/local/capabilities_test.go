//go:build linux

package local

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
)

// A capability that is not passed explicitly is lost without an error.
func TestServerPassesEveryCapability(t *testing.T) {
	caps := reflect.ValueOf(new(Server).Capabilities())
	for i := range caps.NumField() {
		require.False(t, caps.Field(i).IsZero(), caps.Type().Field(i).Name)
	}
}
