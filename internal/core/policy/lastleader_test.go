package policy

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A candidate does not know yet whether the promotion will find the missing WAL in the archive.
func TestMissingWALIsNotReportedAsCertainlyLost(t *testing.T) {
	var v View
	v.Server.Branch.End.LSN = 100
	v.Cluster.Status.Optime = 100
	require.Empty(t, describeWALLoss(v))
	v.Cluster.Status.Optime = 164
	require.Regexp(t, "64 bytes .* unless the archive has them", describeWALLoss(v))
}
