//go:build !linux

package ha_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/guardclient"
	"github.com/pgregent/pgregent/postgres/local"
)

func TestRealServersNeedLinux(t *testing.T) {
	_, guardErr := guardclient.Open(t.Context(), guardclient.Config{Dir: t.TempDir()})
	_, serverErr := local.Open(local.Config{})
	for _, err := range []error{guardErr, serverErr} {
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.ErrorContains(t, err, "supported only on Linux")
	}
}
