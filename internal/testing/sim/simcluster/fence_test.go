package simcluster

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/core/lease"
)

// state is the condition of a process.
type state int

const (
	healthy state = iota
	dead
	still
)

func (s state) String() string { return [...]string{"running", "killed", "frozen"}[s] }

// TestFenceBound makes the agent, guard and postmaster of a primary healthy, dead or frozen, in every combination and
// at various times around the deadline, with a statement in flight. If any of them can act, all writes end within
// lease.FenceBound after the deadline. The documented exception applies only if none can. Disabling any one mechanism
// breaks this.
func TestFenceBound(t *testing.T) {
	for _, p := range fenceProblems(t, NoBug) {
		t.Error(p)
	}
	for _, m := range []Bug{BugNoGuardDeadline, BugNoKernelTimer, BugNoDeathSignal, BugIgnoresOrphans} {
		if len(fenceProblems(t, m)) == 0 {
			t.Errorf("the injected bug %q was not detected", m)
		}
	}
}

func fenceProblems(t *testing.T, m Bug) []string {
	t.Helper()
	before := []time.Duration{4 * time.Second, 1100 * time.Millisecond, 500 * time.Millisecond, 20 * time.Millisecond,
		0,
		-100 * time.Millisecond, -190 * time.Millisecond, -290 * time.Millisecond}
	var problems []string
	for what := range state(27) {
		for i, left := range before {
			o := Options{Rand: rand.New(rand.NewPCG(uint64(what), uint64(i))), FenceLag: MaxFenceLag, Bug: m}
			problems = append(problems, fenceOnce(t, o, [3]state{what % 3, what / 3 % 3, what / 9}, left)...)
		}
		if m != NoBug && len(problems) > 0 {
			break // The bug has been detected.
		}
	}
	return problems
}

// fenceOnce cuts a primary off from the DCS, applies the states to its agent, guard and postmaster some time before the
// deadline, and returns the problems found from lease.FenceBound after the deadline on.
func fenceOnce(t *testing.T, o Options, states [3]state, left time.Duration) []string {
	t.Helper()
	s := NewScenario(o, true)
	do := func(format string, args ...any) {
		if err := s.Do(fmt.Sprintf(format, args...)); err != nil {
			t.Fatal(err)
		}
	}
	do("cluster a b")
	do("cut a dcs")
	w := s.World()
	n := w.Node("a")
	deadline := n.writeEntitlement.validUntil
	do("run %v", n.toSimTime(deadline-left)-w.now)
	do("busy a 30s")
	unfenceable := true
	for i, commands := range [...][2]string{
		{"kill-agent", "freeze"}, {"kill-guard", "freeze-guard"}, {"kill-postmaster", "freeze-postmaster"},
	} {
		switch states[i] {
		case healthy:
			unfenceable = false
		case dead:
			do("%s a", commands[0])
		case still:
			do("%s a 1m", commands[1])
		}
	}
	do("run %v", n.toSimTime(deadline+lease.FenceBound)-w.now)
	what := fmt.Sprintf("agent %v, guard %v, postmaster %v, %v before the deadline", states[0], states[1], states[2],
		left)
	var problems []string
	if n.mayAcknowledge() && !unfenceable {
		problems = append(problems, what+": it can still acknowledge writes F after the deadline")
	}
	do("run 31s")
	for _, v := range w.Violations() {
		problems = append(problems, what+": "+v.String())
	}
	return problems
}
