package copies

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

func TestWithoutServerMessage(t *testing.T) {
	for code, want := range map[string]string{"22P02": "SQLSTATE 22P02 (data exception)", "ZZ001": "SQLSTATE ZZ001 (class ZZ)"} {
		err := withoutServerMessage(&pgconn.PgError{Code: code, Message: "canary"})
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "canary")
	}
}
