package check

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestForcedFailoverRemedyPrefersMostWAL(t *testing.T) {
	f := healthy()
	f.burst()
	f.pg3.Status.Received = 4500
	delete(f.keys, "leader")
	delete(f.keys, "members/pg1")
	f.Members = f.Members[1:]
	require.Regexp(t, "failover to pg3.*failover to pg2", f.evaluate().Findings[0].Remedy)
}
