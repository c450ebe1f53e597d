package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The linker does not report a go:linkname without a target. Such a variable would be zero instead of etcd's default.
func TestEtcdIntervalsAreLinked(t *testing.T) {
	require.Equal(t, 4*time.Second, proberInterval)
	require.Equal(t, 100*time.Millisecond, watchResyncPeriod)
}
