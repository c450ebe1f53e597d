// Package replay reruns the policy on the inputs that members have recorded, to show which decisions this version makes
// differently, and turns such records into a test scenario. It performs no I/O.
package replay

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/recording"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// Record is one decision in a response of GET /decisions, with its inputs.
type Record struct {
	api.DecisionRecord
	View   *recording.View   `json:"view"`
	Config *recording.Config `json:"config"`
}

// Member returns the name of the member that made the decision.
func (r Record) Member() string { return r.View.Self.Name }

func (r Record) input() recording.Input { return recording.Input{View: *r.View, Config: r.Config} }

// Parse returns the records in a response of GET /decisions that include their inputs.
func Parse(response []byte) ([]Record, error) {
	var records []Record
	if err := json.Unmarshal(response, &records); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(records, func(r Record) bool { return r.View == nil }), nil
}

// SortAndDeduplicate sorts records by time, in place. It removes duplicates, which occur if several responses come from
// one member.
func SortAndDeduplicate(records []Record) []Record {
	compare := func(a, b Record) int { return cmp.Or(a.At.Compare(b.At), strings.Compare(a.Member(), b.Member())) }
	slices.SortStableFunc(records, compare)
	return slices.CompactFunc(records, func(a, b Record) bool { return compare(a, b) == 0 })
}

// Difference is a decision that this version makes differently. Both decisions are in the format of
// policy.Decision.String.
type Difference struct {
	At       time.Time `json:"at"`
	Member   string    `json:"member"`
	Recorded string    `json:"recorded"`
	Replayed string    `json:"replayed"`

	index int // of the record
}

// FindDifferences reruns the policy on each record and returns the decisions that differ. It compares reasons and
// actions but not the detail text, which may have been reworded.
func FindDifferences(records []Record) []Difference {
	differences := []Difference{}
	for i, r := range records {
		now := r.input().Decide()
		var actions []string
		for _, a := range now.Actions {
			actions = append(actions, a.String())
		}
		if string(now.Reason) == r.Reason && slices.Equal(actions, r.Actions) {
			continue
		}
		recorded := strings.Join(append([]string{r.Reason + ": " + r.Detail}, r.Actions...), "\n  ")
		differences = append(differences,
			Difference{At: r.At, Member: r.Member(), Recorded: recorded, Replayed: now.String(), index: i})
	}
	return differences
}

// SelectIncident selects the records for a scenario: the range of the differences that FindDifferences has found in
// them or, if there are none, the last operation of any member. The preceding record is included for context.
func SelectIncident(records []Record, differences []Difference) []Record {
	if len(differences) > 0 {
		return records[max(differences[0].index-1, 0) : differences[len(differences)-1].index+1]
	}
	for i, r := range slices.Backward(records) {
		if r.Transition != nil {
			first := slices.IndexFunc(records, func(b Record) bool { return !b.At.Before(r.Transition.Began) })
			return records[max(min(first, i)-1, 0) : i+1]
		}
	}
	return records
}

// FormatScenario returns the records as the steps of a policy test scenario that expects this version's decisions.
func FormatScenario(records []Record) (string, error) {
	var text strings.Builder
	last := map[string]recording.Input{}
	for _, r := range records {
		input := r.input()
		now := input.Decide()
		changes, err := input.Diff(last[r.Member()])
		if err != nil {
			return "", err
		}
		last[r.Member()] = input
		now.Detail = "" // Scenarios do not record messages.
		fmt.Fprintf(&text, "\n# After %.2f s", r.At.Sub(records[0].At).Seconds())
		if r.Reason != string(now.Reason) {
			fmt.Fprintf(&text, "; the recorded reason was %s", r.Reason)
		}
		fmt.Fprintf(&text, "\ndecide %s\n%s\n----\n%s\n", r.Member(), changes, now)
	}
	return text.String(), nil
}
