package peers

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOldSilenceExpires(t *testing.T) {
	const day = 24 * time.Hour
	var h silenceHistory
	h.add(time.Second, 0)
	h.add(3*time.Second, day)
	h.add(2*time.Second, 2*day)
	require.Equal(t, pastSilence{3 * time.Second, day}, h.longest(8*day))
	require.Equal(t, pastSilence{2 * time.Second, 2 * day}, h.longest(9*day))
	require.Zero(t, h.longest(10*day))
}
