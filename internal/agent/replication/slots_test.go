package replication

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

type remediableError struct{ error }

func (remediableError) Remedy() string { return "specific" }

func TestSyncRemedy(t *testing.T) {
	require.NotEmpty(t, syncRemedy(io.EOF))
	require.Equal(t, "specific", syncRemedy(errors.Join(io.EOF, fmt.Errorf("slot old: %w", remediableError{io.EOF}))))
}
