package ctl

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/internal/rest"
)

// decisionRecord is a rest.DecisionRecord with the inputs of the decision.
type decisionRecord struct {
	rest.DecisionRecord
	View   *policy.View   `json:"view"`
	Config *policy.Config `json:"config"`
}

func (r decisionRecord) policyInput() policy.Input {
	return policy.Input{View: *r.View, Config: r.Config}
}

// member returns the name of the member that made the decision.
func (r decisionRecord) member() string { return r.View.Self.Name }

// recordedDecision returns the recorded decision in the format of policy.Decision.String.
func (r decisionRecord) recordedDecision() string {
	return strings.Join(append([]string{r.Reason + ": " + r.Detail}, r.Actions...), "\n  ")
}

// replayCommand returns the command that reruns the policy on recorded inputs.
func (a *app) replayCommand() *cobra.Command {
	var scenario, from, to string
	c := &cobra.Command{Use: "replay FILE...", Args: cobra.MinimumNArgs(1), Hidden: a.patronictlMode,
		Short: "Replay recorded HA decisions and show those that this version makes differently"}
	c.RunE = func(_ *cobra.Command, files []string) error {
		records, err := a.readDecisionRecords(files)
		if err != nil {
			return err
		}
		if records, err = recordsBetween(records, from, to); err != nil {
			return err
		}
		others := a.replayAndCompare(records)
		if scenario == "" {
			return nil
		}
		if from == "" && to == "" {
			records = selectScenarioRecords(records, others)
		}
		return a.writeScenario(scenario, records)
	}
	f := c.Flags()
	f.StringVar(&scenario, "scenario", "", "write the incident to this `file` as a test scenario for internal/policy/testdata")
	f.StringVar(&from, "from", "", "ignore decisions before this `time`, such as \"2026-12-24 08:07\"")
	f.StringVar(&to, "to", "", "ignore decisions after this `time`")
	return a.withJSON(c)
}

// replayResult is the result of the replay command.
type replayResult struct {
	Decisions   int                `json:"decisions"`
	Differences []replayDifference `json:"differences"`
}

// replayDifference is a decision that this version makes differently.
type replayDifference struct {
	At       time.Time `json:"at"`
	Member   string    `json:"member"`
	Recorded string    `json:"recorded"`
	Replayed string    `json:"replayed"`
}

// readDecisionRecords reads saved responses of GET /decisions and returns the records in time order.
func (a *app) readDecisionRecords(files []string) (all []decisionRecord, err error) {
	for _, file := range files {
		b, err := a.readInput(file)
		if err != nil {
			return nil, err
		}
		var selected []decisionRecord
		if err := json.Unmarshal(b, &selected); err != nil {
			return nil, fmt.Errorf("%s is not a response of GET /decisions: %w", file, err)
		}
		all = append(all, selected...)
	}
	all = slices.DeleteFunc(all, func(r decisionRecord) bool { return r.View == nil })
	if len(all) == 0 {
		return nil, fmt.Errorf("no decision records with inputs were found in %s", strings.Join(files, ", "))
	}
	slices.SortStableFunc(all, func(a, b decisionRecord) int {
		return cmp.Or(a.At.Compare(b.At), strings.Compare(a.member(), b.member()))
	})
	// Records repeat if several files come from the same member.
	return slices.CompactFunc(all, func(a, b decisionRecord) bool {
		return a.At.Equal(b.At) &&
			a.member() == b.member()
	}), nil
}

// recordsBetween returns the records between from and to, inclusive. An empty bound is open.
func recordsBetween(records []decisionRecord, from, to string) ([]decisionRecord, error) {
	first, last := records[0].At, records[len(records)-1].At
	for _, bound := range []struct {
		text  string
		other int // the result of Compare for a record outside this bound
	}{{from, -1}, {to, 1}} {
		if bound.text == "" {
			continue
		}
		at, err := parseTime(bound.text)
		if err != nil {
			return nil, usageError{err}
		}
		records = slices.DeleteFunc(records, func(r decisionRecord) bool { return r.At.Compare(at) == bound.other })
	}
	if len(records) == 0 {
		return nil, fmt.Errorf("no decisions in that time range; the records are from %s to %s", formatTime(first), formatTime(last))
	}
	return records, nil
}

// parseTime parses a time in a common format, including the one these commands print. A time without a zone is local.
func parseTime(text string) (time.Time, error) {
	for _, form := range []string{time.DateOnly, "2006-01-02 15:04", time.DateTime, "2006-01-02T15:04",
		"2006-01-02T15:04:05", "2006-01-02 15:04:05 MST"} {
		if at, err := time.ParseInLocation(form, text, time.Local); err == nil {
			return at, nil
		}
	}
	at, err := cluster.ParseTime(text)
	if err != nil {
		return at, fmt.Errorf("invalid time %q; expected a format such as 2026-12-24 08:07:16", text)
	}
	return at, nil
}

// replayAndCompare reruns the policy on each record, prints the decisions that differ, and returns their indexes. It
// compares reasons and actions but not the detail text, which may have been reworded.
func (a *app) replayAndCompare(records []decisionRecord) (others []int) {
	var text strings.Builder
	members := map[string]bool{}
	result := replayResult{Decisions: len(records), Differences: []replayDifference{}}
	for i, r := range records {
		members[r.member()] = true
		if now := r.policyInput().Decide(); string(now.Reason) != r.Reason || !slices.Equal(actionsOf(now), r.Actions) {
			others = append(others, i)
			result.Differences = append(result.Differences, replayDifference{r.At, r.member(), r.recordedDecision(),
				now.String()})
			fmt.Fprintf(&text, "\n%s %s decided\n  %s\nand this version decides\n  %s\n", formatTime(r.At), r.member(),
				r.recordedDecision(),
				formatDecisionIndented(now))
		}
	}
	a.jsonResult = result
	verdict := "this version makes the same decisions"
	if len(others) > 0 {
		verdict = fmt.Sprintf("this version makes %d of them differently", len(others))
	}
	a.printLine("%d decisions of %s from %s to %s: %s.", len(records), strings.Join(sortedKeys(members), ", "),
		formatTime(records[0].At), formatTime(records[len(records)-1].At), verdict)
	fmt.Fprint(a.Out, text.String())
	return others
}

func actionsOf(d policy.Decision) (names []string) {
	for _, a := range d.Actions {
		names = append(names, a.String())
	}
	return names
}

func formatDecisionIndented(d policy.Decision) string {
	return strings.ReplaceAll(d.String(), "\n", "\n  ")
}

// selectScenarioRecords selects the records for a scenario: the range of decisions that differ or, if none do, the last
// operation of any member. The preceding record is included for context.
func selectScenarioRecords(records []decisionRecord, others []int) []decisionRecord {
	if len(others) > 0 {
		return records[max(others[0]-1, 0) : others[len(others)-1]+1]
	}
	for i, r := range slices.Backward(records) {
		if r.Operation != nil {
			first := slices.IndexFunc(records, func(b decisionRecord) bool { return !b.At.Before(r.Operation.Began) })
			return records[max(min(first, i)-1, 0) : i+1]
		}
	}
	return records
}

// writeScenario writes the records as a policy test scenario that expects this version's decisions.
func (a *app) writeScenario(file string, records []decisionRecord) error {
	var text strings.Builder
	last, began := map[string]policy.Input{}, records[0].At
	fmt.Fprintf(&text, "# Decisions recorded on %s. Describe here what happened and what should have happened.\n",
		formatTime(began))
	for _, r := range records {
		q, now := r.policyInput(), r.policyInput().Decide()
		changes, err := q.Diff(last[r.member()])
		if err != nil {
			return err
		}
		last[r.member()] = q
		now.Detail = "" // Scenarios do not record messages.
		fmt.Fprintf(&text, "\n# After %.2f s", r.At.Sub(began).Seconds())
		if r.Reason != string(now.Reason) {
			fmt.Fprintf(&text, "; the recorded reason was %s", r.Reason)
		}
		fmt.Fprintf(&text, "\ndecide %s\n%s\n----\n%s\n", r.member(), changes, now)
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text.String())
	if err = errors.Join(err, f.Close()); err == nil {
		a.printLine("\nWrote a scenario with %d decisions to %s. Review it, then copy it to internal/policy/testdata.",
			len(records), file)
	}
	return err
}
