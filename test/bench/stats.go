package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// figureKind classifies a figure.
type figureKind string

const (
	kindResult   figureKind = "result" // a value that can have a budget
	kindPhase    figureKind = "phase"  // a part of the preceding result
	kindBaseline figureKind = "bare"   // a baseline without a daemon
)

// figure is one measured quantity of one scenario, over the repetitions.
type figure struct {
	Scenario     string     `json:"scenario"`
	Name         string     `json:"name"`
	Kind         figureKind `json:"kind"`
	Unit         string     `json:"unit"`
	Values       []float64  `json:"values"`
	UnknownCount int        `json:"unknown,omitempty"` // repetitions without a value

	Median             float64  `json:"median"`
	Min                float64  `json:"min"`
	Max                float64  `json:"max"`
	BaselineMedian     float64  `json:"bare,omitempty"`  // median of the baseline figure
	Ratio              float64  `json:"ratio,omitempty"` // Median / Bare
	Budget             *float64 `json:"budget,omitempty"`
	BudgetIsMinimum    bool     `json:"at_least,omitempty"`
	BudgetAppliesToAll bool     `json:"all,omitempty"`     // the budget applies to every value, not the median
	Verdict            string   `json:"verdict,omitempty"` // ok, over, or empty without a budget
	Note               string   `json:"note,omitempty"`

	baselineName string // name of the baseline figure
}

// results collects figures in the order in which they first appear.
type results struct {
	Figures          []*figure `json:"figures"`
	SkippedScenarios []string  `json:"not_available,omitempty"` // scenarios that could not be run, and why
}

func (r *results) find(scenario, name string) *figure {
	for _, f := range r.Figures {
		if f.Scenario == scenario && f.Name == name {
			return f
		}
	}
	return nil
}

// add records the value of one repetition. NaN means unknown.
func (r *results) add(scenario, name string, k figureKind, unit string, value float64) *figure {
	f := r.find(scenario, name)
	if f == nil {
		f = &figure{Scenario: scenario, Name: name, Kind: k, Unit: unit}
		r.Figures = append(r.Figures, f)
	}
	if math.IsNaN(value) {
		f.UnknownCount++
	} else {
		f.Values = append(f.Values, value)
	}
	return f
}

// medianAtMost sets an upper bound for the median.
func (f *figure) medianAtMost(limit float64) *figure { f.Budget = &limit; return f }

// allAtMost sets an upper bound for every value.
func (f *figure) allAtMost(limit float64) *figure {
	f.Budget, f.BudgetAppliesToAll = &limit, true
	return f
}

// medianAtLeast sets a lower bound for the median.
func (f *figure) medianAtLeast(limit float64) *figure {
	f.Budget, f.BudgetIsMinimum = &limit, true
	return f
}

// compareWith selects the baseline figure of the same scenario to compare with.
func (f *figure) compareWith(name string) *figure { f.baselineName = name; return f }

// computeStatistics computes the statistics and verdicts.
func (r *results) computeStatistics() {
	first := map[string]int{} // to group the figures by scenario
	for i, f := range r.Figures {
		if _, ok := first[f.Scenario]; !ok {
			first[f.Scenario] = i
		}
	}
	slices.SortStableFunc(r.Figures, func(a, b *figure) int { return first[a.Scenario] - first[b.Scenario] })
	for _, f := range r.Figures {
		if len(f.Values) > 0 {
			f.Median, f.Min, f.Max = median(f.Values), slices.Min(f.Values), slices.Max(f.Values)
		}
	}
	for _, f := range r.Figures {
		if b := r.find(f.Scenario, f.baselineName); f.baselineName != "" && b != nil && b.Median > 0 {
			f.BaselineMedian, f.Ratio = b.Median, f.Median/b.Median
		}
		if f.Budget == nil || len(f.Values) == 0 {
			continue
		}
		f.Verdict = "ok"
		judged := f.Median
		if f.BudgetAppliesToAll {
			judged = f.Max
		}
		if (f.BudgetIsMinimum && judged < *f.Budget) || (!f.BudgetIsMinimum && judged > *f.Budget) {
			f.Verdict = "over"
		}
	}
}

// median returns the median, or 0 if there are no values.
func median(values []float64) float64 {
	s := slices.Sorted(slices.Values(values))
	switch n := len(s); {
	case n == 0:
		return 0
	case n%2 == 1:
		return s[n/2]
	default:
		return (s[n/2-1] + s[n/2]) / 2
	}
}

// percentile returns the p-quantile (0 to 1) by the nearest-rank method.
func percentile(values []float64, p float64) float64 {
	s := slices.Sorted(slices.Values(values))
	if len(s) == 0 {
		return 0
	}
	rank := int(math.Ceil(p * float64(len(s))))
	return s[min(max(rank, 1), len(s))-1]
}

// overBudget returns the figures that miss their budgets.
func (r *results) overBudget() []*figure {
	var out []*figure
	for _, f := range r.Figures {
		if f.Verdict == "over" {
			out = append(out, f)
		}
	}
	return out
}

// formatTable formats the results as a text table.
func (r *results) formatTable() string {
	rows := [][]string{{"scenario", "figure", "n", "median", "min", "max", "bare", "ratio", "budget", ""}}
	last := ""
	for _, f := range r.Figures {
		name, scenario := f.Name, f.Scenario
		if scenario == last {
			scenario = ""
		} else if last != "" {
			rows = append(rows, nil)
		}
		last = f.Scenario
		switch f.Kind {
		case kindPhase:
			name = "  " + name
		case kindBaseline:
			name = "[" + name + "]"
		}
		row := []string{scenario, name, fmt.Sprint(len(f.Values)), "unknown", "", "", "", "", "", f.Verdict}
		if len(f.Values) > 0 {
			row[3], row[4], row[5] = formatValue(f.Median, f.Unit), formatValue(f.Min, f.Unit), formatValue(f.Max, f.Unit)
		}
		if f.Ratio > 0 {
			row[6], row[7] = formatValue(f.BaselineMedian, f.Unit), fmt.Sprintf("%.1fx", f.Ratio)
		}
		if f.Budget != nil {
			sign := "<= "
			if f.BudgetIsMinimum {
				sign = ">= "
			}
			row[8] = sign + formatValue(*f.Budget, f.Unit)
			if f.BudgetAppliesToAll {
				row[8] += ", each"
			}
		}
		if f.Note != "" {
			row[9] = strings.TrimSpace(row[9] + "  (" + f.Note + ")")
		}
		rows = append(rows, row)
	}
	text := alignColumns(rows)
	for _, m := range r.SkippedScenarios {
		text += "not available: " + m + "\n"
	}
	return text
}

// alignColumns pads the columns and right-aligns numbers.
func alignColumns(rows [][]string) string {
	width := map[int]int{}
	for _, row := range rows {
		for i, c := range row {
			width[i] = max(width[i], len(c))
		}
	}
	var b strings.Builder
	for _, row := range rows {
		line := ""
		for i, c := range row {
			if i >= 2 && i <= 7 {
				line += fmt.Sprintf("%*s  ", width[i], c)
			} else {
				line += fmt.Sprintf("%-*s  ", width[i], c)
			}
		}
		b.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	return b.String()
}

// formatValue formats a value with a precision that suits its unit.
func formatValue(v float64, unit string) string {
	switch {
	case unit == "s" && math.Abs(v) < 10:
		return fmt.Sprintf("%.3f s", v)
	case unit == "s" || unit == "ms":
		return fmt.Sprintf("%.1f %s", v, unit)
	case unit == "":
		return fmt.Sprintf("%.0f", v)
	case math.Abs(v) >= 100:
		return fmt.Sprintf("%.0f %s", v, unit)
	}
	return fmt.Sprintf("%.2f %s", v, unit)
}
