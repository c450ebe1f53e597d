package sim_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/sim"
)

// TestIncidentReports simulates hundreds of outages and compares the members' incident reports with what clients experienced:
// who accepted writes when, the start, end and kind of each outage, and whether writes were lost. No statement may be
// wrong, and unknown facts must be reported as unknown. With Patroni members, which keep no event log, one outage in a
// thousand may be misreported.
func TestIncidentReports(t *testing.T) {
	outages, wrong := 0, 0
	for _, o := range reportConfigs() {
		reported, errs := checkReports(t, o)
		if outages, wrong = outages+reported, wrong+len(errs); o.Patroni && len(errs) <= reported/1000 {
			continue
		}
		for _, text := range errs {
			t.Error(text)
		}
	}
	t.Logf("%d outages reported, %d errors", outages, wrong)
	if outages < 500 {
		t.Errorf("only %d outages were reported, want at least 500", outages)
	}
}

// checkReports returns the number of reported outages and the errors in the reports.
func checkReports(t *testing.T, o sim.Options) (outages int, wrong []string) {
	var mu sync.Mutex
	seeds := failedSeeds(t)
	for i := range count(t, 40, 2000) {
		if !slices.Contains(seeds, i+1) {
			seeds = append(seeds, i+1)
		}
	}
	each(uint64(len(seeds)), func(i uint64) bool {
		seed := seeds[i-1]
		r := sim.Run(seed, o)
		mu.Lock()
		defer mu.Unlock()
		outages += r.Outages
		for _, text := range r.ReportErrors {
			wrong = append(wrong, fmt.Sprintf("seed %d, %s %v: %s", seed, o.Synchronous, o.Focus, text))
		}
		return len(wrong) < 20 || o.Patroni
	})
	return outages, wrong
}

// reportConfigs returns the cluster configurations whose reports are checked.
func reportConfigs() []sim.Options {
	faults := []string{"kill", "kill-agent", "kill-postgres", "freeze", "freeze-node", "cut", "cut-dcs", "cut-pair",
		"slow-wal", "switchover", "stop", "kill-guard", "kill-postmaster", "lose-reply"}
	return []sim.Options{
		{CheckReports: true, Synchronous: "synchronous_mode=off", Only: true, ReliableDCS: true, Focus: faults},
		{CheckReports: true, Synchronous: "synchronous_mode=on", Only: true, ReliableDCS: true, NoFailsafe: true, Focus: faults},
		{CheckReports: true, Synchronous: "synchronous_mode=quorum early=on", Only: true, ReliableDCS: true, Focus: faults},
		{CheckReports: true, Synchronous: "synchronous_mode=off", Only: true, ReliableDCS: true, Focus: []string{"break",
			"kill-postgres", "switchover", "restart-postgres", "reinit"}},
		{CheckReports: true, Synchronous: "synchronous_mode=off", Only: true, ReliableDCS: true, Focus: []string{"lose-events",
			"kill", "kill-postgres", "switchover"}},
		{CheckReports: true, Synchronous: "synchronous_mode=off", Only: true, ReliableDCS: true, Patroni: true, Focus: faults},
	}
}

// Each kind of wrong statement is detected.
func TestReportErrorsAreDetected(t *testing.T) {
	type leadership = events.Leadership
	type outage = events.Outage
	for name, tamper := range map[string]func(*leadership, *outage){
		"leader":                func(l *leadership, _ *outage) { l.Member = "x" },
		"start of a leadership": func(l *leadership, _ *outage) { l.From = l.From.Add(-time.Minute) },
		"end of a leadership":   func(l *leadership, _ *outage) { l.Until = l.From.Add(10 * time.Minute) },
		"start of an outage":    func(_ *leadership, o *outage) { o.AtMost, o.Began = false, o.Began.Add(-time.Minute) },
		"end of an outage":      func(_ *leadership, o *outage) { o.AtMost, o.Ended = false, o.Ended.Add(time.Minute) },
		"previous leader":       func(_ *leadership, o *outage) { o.From = "x" },
		"next leader":           func(_ *leadership, o *outage) { o.To = "x" },
		"kind of outage":        func(_ *leadership, o *outage) { o.Kind = otherKind(o.Kind) },
		"claim of no loss":      func(_ *leadership, o *outage) { o.Loss = events.Loss{Certain: true} },
		"claim of loss":         func(_ *leadership, o *outage) { o.Loss = events.Loss{Certain: true, Bytes: 1} },
	} {
		noticed := 0
		for seed := uint64(1); seed <= 30 && noticed == 0; seed++ {
			r := sim.Run(seed, sim.Options{CheckReports: true, Synchronous: "synchronous_mode=off", Only: true, ReliableDCS: true,
				Focus: []string{"kill", "switchover", "slow-wal"}, Tamper: func(leaders []leadership, outages []outage) {
					for i := range outages {
						tamper(&leaders[min(i+1, len(leaders)-1)], &outages[i])
					}
				}})
			noticed += len(r.ReportErrors)
		}
		if noticed == 0 {
			t.Errorf("a wrong %s was not detected", name)
		}
	}
}

func otherKind(kind string) string {
	if kind == events.KindRestart {
		return events.KindFailover
	}
	return events.KindRestart
}
