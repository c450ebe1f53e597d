package incident_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// Corrupt lines are skipped, and the others are decoded unchanged.
func TestLines(t *testing.T) {
	all := eventsFor(3)
	lines := eventlog.Lines("\x00\n{}\n[]\n\n" + `{"at": 7, "kind": "became-primary"}` + "\n")
	for _, e := range all {
		line, err := json.Marshal(e)
		require.NoError(t, err)
		lines = append(append(lines, line...), '\n')
	}
	lines = append(lines, `{"at":"2026-05-04T03:`...)
	require.Equal(t, all, lines.Parse())
	n := 0
	for head, line := range lines.Headers() {
		if head.Kind == "" {
			continue
		}
		require.Equal(t, eventlog.Header{At: all[n].At, Member: all[n].Member, Kind: all[n].Kind}, head)
		require.Equal(t, all[n:n+1], eventlog.Lines(line).Parse())
		n++
	}
	require.Len(t, all, n)
}
