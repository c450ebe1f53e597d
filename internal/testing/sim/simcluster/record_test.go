package simcluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/core/recording"
)

// TestRecordsReplay checks that every decision in all scenarios is reproduced from its record, and from a scenario
// made of such records.
func TestRecordsReplay(t *testing.T) {
	files, err := filepath.Glob("../../../../internal/core/policy/testdata/*.txt")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	records, size := 0, 0
	for i, f := range files {
		if i%5 > 0 && os.Getenv("PROVE") != "full" {
			continue
		}
		text, err := os.ReadFile(f)
		require.NoError(t, err)
		last, reasons, again := map[string]recording.Input{}, map[string]policy.Reason{}, NewScenario(Options{Details: true}, false)
		decide := func(v policy.View, c policy.Config) policy.Decision {
			d, name := policy.Decide(v, c), v.Self.Name
			if d.Reason == reasons[name] {
				return d
			}
			q := recording.NewInput(v, c)
			changes, err := q.Diff(last[name])
			require.NoError(t, err)
			decision, err := again.runBlock(append([]string{"decide " + name}, strings.Split(changes, "\n")...))
			require.NoError(t, err, changes)
			require.Equal(t, d.String()+"\n", decision, changes)
			require.Equal(t, d, again.lastInputs[name].Decide())
			last[name], reasons[name], records, size = q, d.Reason, records+1, size+len(changes)
			return d
		}
		_, _, err = Play(string(text), Options{Decide: decide})
		require.NoError(t, err)
	}
	t.Logf("%d records of %d bytes on average", records, size/records)
}
