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

// TestAccount simulates hundreds of outages and compares the members' incident reports with what clients experienced:
// who accepted writes when, the start, end and kind of each outage, and whether writes were lost. No statement may be
// wrong, and unknown facts must be reported as unknown. With Patroni members, which keep no event log, one outage in a
// thousand may be misreported.
func TestAccount(t *testing.T) {
	outages, wrong := 0, 0
	for _, o := range accounted() {
		told, mistakes := account(t, o)
		if outages, wrong = outages+told, wrong+len(mistakes); o.Patroni && len(mistakes) <= told/1000 {
			continue
		}
		for _, text := range mistakes {
			t.Error(text)
		}
	}
	t.Logf("%d outages were told of, %d statements were wrong", outages, wrong)
	if outages < 500 {
		t.Error("that is too few")
	}
}

// account returns the number of reported outages and the errors in the reports.
func account(t *testing.T, o sim.Options) (outages int, wrong []string) {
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
		for _, text := range r.Misstatements {
			wrong = append(wrong, fmt.Sprintf("seed %d, %s %v: %s", seed, o.Synchronous, o.Focus, text))
		}
		return len(wrong) < 20 || o.Patroni
	})
	return outages, wrong
}

// accounted returns the cluster configurations whose reports are checked.
func accounted() []sim.Options {
	faults := []string{"kill", "kill-agent", "kill-postgres", "freeze", "pause-node", "cut", "cut-store", "cut-pair",
		"slow-wal", "switchover", "stop", "kill-guard", "kill-postmaster", "lose-reply"}
	return []sim.Options{
		{Account: true, Synchronous: "synchronous_mode=off", Only: true, Honest: true, Focus: faults},
		{Account: true, Synchronous: "synchronous_mode=on", Only: true, Honest: true, Plain: true, Focus: faults},
		{Account: true, Synchronous: "synchronous_mode=quorum early=on", Only: true, Honest: true, Focus: faults},
		{Account: true, Synchronous: "synchronous_mode=off", Only: true, Honest: true, Focus: []string{"break",
			"kill-postgres", "switchover", "restart-postgres", "reinit"}},
		{Account: true, Synchronous: "synchronous_mode=off", Only: true, Honest: true, Focus: []string{"lose-events",
			"kill", "kill-postgres", "switchover"}},
		{Account: true, Synchronous: "synchronous_mode=off", Only: true, Honest: true, Patroni: true, Focus: faults},
	}
}

// Each kind of wrong statement is detected.
func TestMisstatements(t *testing.T) {
	type leadership = events.Leadership
	type outage = events.Outage
	for name, lie := range map[string]func(*leadership, *outage){
		"who led":              func(l *leadership, _ *outage) { l.Member = "x" },
		"when it began":        func(l *leadership, _ *outage) { l.From = l.From.Add(-time.Minute) },
		"when it ended":        func(l *leadership, _ *outage) { l.Until = l.From.Add(10 * time.Minute) },
		"an outage's begin":    func(_ *leadership, o *outage) { o.AtMost, o.Began = false, o.Began.Add(-time.Minute) },
		"an outage's end":      func(_ *leadership, o *outage) { o.AtMost, o.Ended = false, o.Ended.Add(time.Minute) },
		"who led before":       func(_ *leadership, o *outage) { o.From = "x" },
		"who took over":        func(_ *leadership, o *outage) { o.To = "x" },
		"its kind":             func(_ *leadership, o *outage) { o.Kind = otherKind(o.Kind) },
		"that nothing is lost": func(_ *leadership, o *outage) { o.Loss = events.Loss{Certain: true} },
		"that something is":    func(_ *leadership, o *outage) { o.Loss = events.Loss{Certain: true, Bytes: 1} },
	} {
		noticed := 0
		for seed := uint64(1); seed <= 30 && noticed == 0; seed++ {
			r := sim.Run(seed, sim.Options{Account: true, Synchronous: "synchronous_mode=off", Only: true, Honest: true,
				Focus: []string{"kill", "switchover", "slow-wal"}, Tamper: func(leaders []leadership, outages []outage) {
					for i := range outages {
						lie(&leaders[min(i+1, len(leaders)-1)], &outages[i])
					}
				}})
			noticed += len(r.Misstatements)
		}
		if noticed == 0 {
			t.Errorf("nobody notices a lie about %s", name)
		}
	}
}

func otherKind(kind string) string {
	if kind == events.KindRestart {
		return events.KindFailover
	}
	return events.KindRestart
}
