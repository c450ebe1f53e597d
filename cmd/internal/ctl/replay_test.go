package ctl_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/core/recording"
	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// decided returns the decisions of member b after it loses its leader, in the format of GET /decisions.
func decided(t *testing.T) (all []api.DecisionRecord) {
	t.Helper()
	began := time.Date(2026, 5, 4, 3, 2, 0, 0, time.UTC)
	play := simcluster.NewScenario(simcluster.Options{Decide: func(v policy.View, c policy.Config) policy.Decision {
		d := policy.Decide(v, c)
		if v.Self.Name == "b" && (len(all) == 0 || all[len(all)-1].Reason != string(d.Reason)) {
			r := api.DecisionRecord{At: began.Add(v.Now), Reason: string(d.Reason), Detail: d.Detail, View: recording.View(v)}
			for _, a := range d.Actions {
				r.Actions = append(r.Actions, a.String())
			}
			all = append(all, r)
		}
		return d
	}}, true)
	for _, c := range []string{"cluster a b c", "kill a", "run 12s"} {
		require.NoError(t, play.Do(c))
	}
	play.World().Close()
	return all
}

// Decision records from a user can be turned into a regression scenario.
func TestReplay(t *testing.T) {
	records, dir, run := decided(t), t.TempDir(), program(t, nil)
	file, scenario := filepath.Join(dir, "decisions.json"), filepath.Join(dir, "scenario.txt")
	write := func() {
		b, err := json.Marshal(records)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(file, b, 0o600))
	}
	write()
	require.Contains(t, run("replay", file), " decisions of b from ")
	require.Contains(t, run("replay", file), ": this version makes the same decisions.\n")
	require.Equal(t, run("replay", file), run("replay", file, file), "they are the same decisions")

	i := len(records) - 2
	records[i].Reason, records[i].Actions = "not-best", nil
	write()
	output := run("replay", file, "--scenario", scenario)
	t.Log(output)
	require.Contains(t, output, ": this version makes 1 of them differently.\n")
	require.Contains(t, output, " b decided\n  not-best: ")
	text, err := os.ReadFile(scenario)
	require.NoError(t, err)
	t.Logf("\n%s", text)
	require.Equal(t, 2, strings.Count(string(text), "\ndecide b\n"))
	again, _, err := simcluster.Play(string(text), simcluster.Options{})
	require.NoError(t, err)
	require.Equal(t, string(text), again)

	require.Contains(t, run("replay", file, "--scenario", scenario), "file exists")
	for _, late := range []string{"2030-01-01T00:00:00Z", "2030-01-01", "2030-01-01 10:00", "2030-01-01 10:00:00 UTC"} {
		require.Contains(t, run("replay", file, "--from", late), "no decisions in that time range; the records are from 2026-")
	}
	require.Contains(t, run("replay", file, "--to", "tomorrow"), `invalid time "tomorrow"`)
	require.NoError(t, os.WriteFile(file, []byte(`{}`), 0o600))
	require.Contains(t, run("replay", file), "is not a response of GET /decisions")
}
