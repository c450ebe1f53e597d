package events_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/policy"
)

func TestParseTranslatesLegacyNames(t *testing.T) {
	for old, want := range map[string]string{
		"taking":            string(policy.ReasonAcquiring),
		"unfit":             string(policy.ReasonIneligibleLeader),
		"not-answering":     string(policy.ReasonUnresponsive),
		"guard-silent":      string(policy.ReasonGuardUnresponsive),
		"store-silent":      string(policy.ReasonDCSUnreachable),
		"failsafe-promised": string(policy.ReasonFailsafeGranted),
		"restart-asked":     string(policy.ReasonRestartRequested),
		"measure wal":       string(policy.TaskFindWALEnd),
		"stop receiving":    string(policy.TaskDisconnect),
		"not-best":          string(policy.ReasonNotBest),
	} {
		all := events.Lines(`{"at":"2026-05-04T03:02:01Z","member":"a","what":"stops","reason":"` + old + `"}
{"at":"2026-05-04T03:02:02Z","member":"a","what":"operation","phases":[{"name":"` + old + `","seconds":1}]}
`).Parse()
		require.Len(t, all, 2)
		require.Equal(t, events.StoppedWrites, all[0].What)
		require.Equal(t, want, all[0].Reason)
		require.Equal(t, want, all[1].Phases[0].Name)
	}
}
