//go:build linux

package local

import (
	"log/slog"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
)

// A capability that is not passed explicitly is lost without an error.
func TestServerPassesEveryCapability(t *testing.T) {
	s := new(Server)
	s.log = slog.New(slog.DiscardHandler)
	s.dir = &datadir.Dir{StateDir: t.TempDir()}
	s.attachFeatures(allFeatures, datadir.UpgradeRecord{})
	for _, all := range []any{s.Capabilities(), feature.Of(s.Capabilities()), s.features} {
		caps := reflect.ValueOf(all)
		for i := range caps.NumField() {
			require.False(t, caps.Field(i).IsZero(), caps.Type().Field(i).Name)
		}
	}
}
