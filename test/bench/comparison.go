package main

import (
	"fmt"
	"slices"
)

// contenderResults holds the figures of one contender.
type contenderResults struct {
	contender
	results
}

// comparison holds the figures of all contenders, this build first.
type comparison []*contenderResults

// of returns the named contender's figures, or nil.
func (c comparison) of(name string) *contenderResults {
	if i := slices.IndexFunc(c, func(r *contenderResults) bool { return r.Name == name }); i >= 0 {
		return c[i]
	}
	return nil
}

// find returns a figure, or nil if it was not measured.
func (c comparison) find(who, scenario, name string) *figure {
	if r := c.of(who); r != nil {
		return r.find(scenario, name)
	}
	return nil
}

// formatTable lists the contenders under each figure. The ratio is this build's median divided by the contender's.
func (c comparison) formatTable() string {
	rows := [][]string{{"scenario, figure", "contender", "n", "median", "min", "max", "ratio"}}
	for _, s := range productionScenarios() {
		var names []string
		for _, r := range c {
			for _, f := range r.Figures {
				if f.Scenario == s.name && !slices.Contains(names, f.Name) {
					names = append(names, f.Name)
				}
			}
		}
		if len(names) > 0 {
			rows = append(rows, nil, []string{s.name})
		}
		for _, name := range names {
			label, own := "  "+name, c.find(thisBuild, s.name, name)
			for _, r := range c {
				f := r.find(s.name, name)
				if f == nil {
					continue
				}
				row := []string{label, r.Name, fmt.Sprint(len(f.Values)), formatValue(f.Median, f.Unit),
					formatValue(f.Min, f.Unit), formatValue(f.Max, f.Unit)}
				if own != nil && own != f && f.Kind == kindResult && f.Median > 0 {
					row = append(row, fmt.Sprintf("%.2f", own.Median/f.Median))
				}
				rows, label = append(rows, row), ""
			}
		}
	}
	return alignColumns(rows)
}

// reference names the same figure of another contender or scenario.
type reference struct{ scenario, contender string }

// target is a bound on a figure of this build.
type target struct {
	scenario, figure string
	limit            float64
	// relativeTo makes limit a bound on the ratio to the lowest median of these figures.
	relativeTo []reference
	isMinimum  bool
	forEach    bool // the bound applies to every repetition instead of the median
}

// targets returns the project's targets for the production shape.
func targets() []target {
	ratio := func(scenario, figure string, limit float64, who string) target {
		return target{scenario: scenario, figure: figure, limit: limit, relativeTo: []reference{{scenario, who}}}
	}
	all := []target{
		ratio("crash-quorum", writeOutage, 1.0/6, previousBuild),
		ratio("crash-quorum", writeOutage, 1.0/6, patroni),
		ratio("crash-async", writeOutage, 1.0/4, previousBuild),
		ratio("crash-async", writeOutage, 1.0/4, patroni),
		{scenario: "crash-3x", figure: writeOutage, limit: 1.3, relativeTo: []reference{{"crash-quorum", thisBuild}}},
		{scenario: "crash-idle", figure: failedOver, forEach: true},
		ratio("switchover-dirty", writeOutage, 1.3, plain),
		ratio("switchover-stalled", writeOutage, 1.3, plain),
		{scenario: "warm-switchover", figure: hotSetShare, limit: 90, isMinimum: true},
		ratio("warm-switchover", readsRecovered, 1.0/5, previousBuild),
		{scenario: "warm-failover", figure: hotSetShare, limit: 90, isMinimum: true},
		ratio("warm-failover", readsRecovered, 1.0/5, previousBuild),
		{scenario: "warming-cost", figure: warmingCost, limit: 2},
		{scenario: "rejoin", figure: untilStreaming, limit: 1.3,
			relativeTo: []reference{{"rejoin", plain}, {"new-replica", plain}}},
		ratio("new-replica", untilStreaming, 1.1, plain),
		ratio("new-replica", bytesWritten, 1.1, plain),
		{scenario: "upgrade", figure: writeOutage, limit: 1.3, relativeTo: []reference{{"upgrade-single", plain}}},
		{scenario: "upgrade", figure: writeOutage, limit: 0.5, relativeTo: []reference{{"upgrade-rsync", plain}}},
		{scenario: "upgrade", figure: predictionError, limit: 50},
	}
	for _, s := range []string{"idle-quorum", "idle-async"} {
		all = append(all, ratio(s, idleCPU, 1, patroni), ratio(s, idleQueries, 1, patroni), ratio(s, idleMemory, 0.5, patroni))
	}
	for _, s := range productionScenarios() {
		all = append(all, target{scenario: s.name, figure: commitsLost, forEach: true},
			target{scenario: s.name, figure: twoPrimaries, forEach: true})
	}
	return all
}

// verdict is the outcome of a target.
type verdict struct {
	Scenario   string  `json:"scenario"`
	Figure     string  `json:"figure"`
	RelativeTo string  `json:"relative_to,omitempty"` // scenario/contender; if set, Value and Limit are ratios
	Value      float64 `json:"value"`
	Limit      float64 `json:"limit"`
	IsMinimum  bool    `json:"at_least,omitempty"`
	IsMet      bool    `json:"met"`
}

// verdicts judges the targets for which all figures were measured.
func (c comparison) verdicts() (out []verdict) {
	for _, t := range targets() {
		if v, ok := c.judge(t); ok {
			out = append(out, v)
		}
	}
	return out
}

func (c comparison) judge(t target) (v verdict, ok bool) {
	own := c.find(thisBuild, t.scenario, t.figure)
	if own == nil {
		return v, false
	}
	v = verdict{Scenario: t.scenario, Figure: t.figure, Value: own.Median, Limit: t.limit, IsMinimum: t.isMinimum}
	if t.forEach {
		v.Value = own.Max
	}
	for _, ref := range t.relativeTo {
		other := c.find(ref.contender, ref.scenario, t.figure)
		if other == nil || other.Median <= 0 {
			return v, false
		}
		if ratio := own.Median / other.Median; v.RelativeTo == "" || ratio > v.Value {
			v.Value, v.RelativeTo = ratio, ref.scenario+"/"+ref.contender
		}
	}
	v.IsMet = v.Value <= v.Limit
	if t.isMinimum {
		v.IsMet = v.Value >= v.Limit
	}
	return v, true
}

// formatVerdicts formats the verdicts as a text table.
func formatVerdicts(all []verdict) string {
	rows := [][]string{{"target", "relative to", "value", "limit", ""}}
	for _, v := range all {
		sign, outcome := "<=", "MISSED"
		if v.IsMinimum {
			sign = ">="
		}
		if v.IsMet {
			outcome = "met"
		}
		rows = append(rows, []string{v.Scenario + ": " + v.Figure, v.RelativeTo, fmt.Sprintf("%.3f", v.Value),
			fmt.Sprintf("%s %.3f", sign, v.Limit), outcome})
	}
	return alignColumns(rows)
}
