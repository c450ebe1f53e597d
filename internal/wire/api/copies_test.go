package api

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRepeatedCopyRequest(t *testing.T) {
	var latest, fixed, fixedInOtherZone CopyRequest
	fixed.Time = time.Date(2026, 12, 24, 8, 0, 0, 0, time.UTC)
	fixedInOtherZone.Time = fixed.Time.In(time.FixedZone("CET", 3600))

	require.True(t, Copy{Request: fixed, State: CopyReady, Claimed: true}.Satisfies(fixedInOtherZone))
	require.True(t, Copy{Request: latest, State: CopyReady}.Satisfies(latest), "the first command has died")
	require.False(t, Copy{Request: latest, State: CopyReady, Claimed: true}.Satisfies(latest), "there are later commits by now")
	require.False(t, Copy{Request: fixed, State: CopyRestoring}.Satisfies(latest))
	require.False(t, Copy{Request: fixed, State: CopyFailed}.Satisfies(fixed))
	require.False(t, Copy{Request: CopyRequest{PlanOnly: true}, State: CopyPlanning}.Satisfies(latest))
}
