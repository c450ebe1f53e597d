package api

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHasReplayed(t *testing.T) {
	require.True(t, HasReplayCaughtUp(0x5280A70, 0x5280A70))
	require.True(t, HasReplayCaughtUp(0x5280A70, 0x5282000), "the last record is incomplete")
	require.False(t, HasReplayCaughtUp(0x5280A70, 0x5282028), "a complete record is waiting")
	require.False(t, HasReplayCaughtUp(0x5000028, 0x5282000))
}
