package main

import (
	"slices"
	"strings"
	"testing"
)

func TestComparison(t *testing.T) {
	var c comparison
	for _, name := range []string{thisBuild, patroni, plain} {
		c = append(c, &contenderResults{contender: contender{Name: name}})
	}
	add := func(who, scenario, name, unit string, values ...float64) {
		for _, v := range values {
			c.of(who).add(scenario, name, kindResult, unit, v)
		}
		c.of(who).computeStatistics()
	}
	add(thisBuild, "crash-quorum", writeOutage, "s", 1, 3, 0.5)
	add(patroni, "crash-quorum", writeOutage, "s", 8)
	add(thisBuild, "crash-quorum", commitsLost, "", 0, 2, 0)
	add(thisBuild, "warm-switchover", hotSetShare, "%", 80)
	add(thisBuild, "rejoin", untilStreaming, "s", 15)
	add(plain, "rejoin", untilStreaming, "s", 20)
	add(plain, "new-replica", untilStreaming, "s", 10)

	// Targets that refer to the previous build, which was not measured, have no verdict.
	want := []verdict{
		{Scenario: "crash-quorum", Figure: writeOutage, RelativeTo: "crash-quorum/patroni", Value: 0.125, Limit: 1.0 / 6, IsMet: true},
		{Scenario: "warm-switchover", Figure: hotSetShare, Value: 80, Limit: 90, IsMinimum: true},
		{Scenario: "rejoin", Figure: untilStreaming, RelativeTo: "new-replica/plain", Value: 1.5, Limit: 1.3},
		{Scenario: "crash-quorum", Figure: commitsLost, Value: 2},
	}
	if got := c.verdicts(); !slices.Equal(got, want) {
		t.Errorf("verdicts:\n%swant:\n%s", formatVerdicts(got), formatVerdicts(want))
	}
	row := "until it streams pgregent 1 15.0 s 15.0 s 15.0 s plain 1 20.0 s 20.0 s 20.0 s 0.75"
	if text := c.formatTable(); !strings.Contains(strings.Join(strings.Fields(text), " "), row) {
		t.Errorf("the table lacks %q:\n%s", row, text)
	}
}

func TestAgainstFlag(t *testing.T) {
	var o options
	if err := o.addDaemon("previous=/opt/pgregent run"); err != nil {
		t.Fatal(err)
	}
	if got := o.contenders()[1].commandLine("pg1.yml"); !slices.Equal(got, []string{"/opt/pgregent", "run", "pg1.yml"}) {
		t.Errorf("command line: %q", got)
	}
	for _, bad := range []string{"patroni", "patroni= ", "previous=x", "plain=x", "pgregent=x"} {
		if o.addDaemon(bad) == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}
