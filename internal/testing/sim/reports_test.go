package sim_test

import (
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/testing/sim"
)

// Each kind of wrong statement is detected.
func TestReportErrorsAreDetected(t *testing.T) {
	type leadership = incident.Leadership
	type outage = incident.Outage
	for name, tamper := range map[string]func(*leadership, *outage){
		"leader":                func(l *leadership, _ *outage) { l.Member = "x" },
		"start of a leadership": func(l *leadership, _ *outage) { l.From = l.From.Add(-time.Minute) },
		"end of a leadership":   func(l *leadership, _ *outage) { l.Until = l.From.Add(10 * time.Minute) },
		"start of an outage":    func(_ *leadership, o *outage) { o.Began = o.Began.Add(2 * time.Second) },
		"end of an outage":      func(_ *leadership, o *outage) { o.Ended = o.Ended.Add(-2 * time.Second) },
		"previous leader":       func(_ *leadership, o *outage) { o.From = "x" },
		"next leader":           func(_ *leadership, o *outage) { o.To = "x" },
		"kind of outage":        func(_ *leadership, o *outage) { o.Kind = otherKind(o.Kind) },
		"claim of no loss":      func(_ *leadership, o *outage) { o.Loss = incident.Loss{Certain: true} },
		"claim of loss":         func(_ *leadership, o *outage) { o.Loss = incident.Loss{Certain: true, Bytes: 1} },
	} {
		noticed := 0
		for seed := uint64(1); seed <= 30 && noticed == 0; seed++ {
			r := sim.Run(seed, sim.Options{Synchronous: "synchronous_mode=off", Only: true,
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
	if kind == incident.KindRestart {
		return incident.KindFailover
	}
	return incident.KindRestart
}
