package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

// Options restricts the schedules that seeds generate. The zero value allows the default faults and injects no bug.
type Options struct {
	Bug         simcluster.Bug
	Focus       []string // kinds of faults that every seed includes
	Only        bool     // exclude all kinds that are not in Focus
	Patroni     bool     // every seed has a Patroni member
	ReliableDCS bool     // no early session expiry, and no keys deleted by operators
	Late        bool     // requests may be applied late in every seed
	Duplicate   bool     // a second host runs under the name of an existing member
	// Failsafe enables failsafe mode and its faults in every seed, instead of in a third of them.
	Failsafe   bool
	NoFailsafe bool // disable failsafe mode in every seed
	// Synchronous holds synchronous replication settings, in the syntax of the cluster command.
	Synchronous string
	// CheckReports compares the members' incident reports at the end of the run with what actually happened. Tamper, if not
	// nil, modifies the reports first.
	CheckReports bool
	Tamper       func([]events.Leadership, []events.Outage) `json:"-"`
}

// Result is the outcome of one seed.
type Result struct {
	Seed         uint64
	Violations   []simcluster.Violation
	Hash         uint64        // digest of all events
	Events       uint64        // number of events
	Time         time.Duration // simulated
	Commands     []string      // the schedule, as scenario commands without output
	Outages      int           // number of outages that the members report
	ReportErrors []string      // errors in the members' reports
	Stuck        bool          // a cluster with Patroni members did not recover; counted, but not a violation
	Err          error         // a command of the schedule was invalid, which is a bug in this package
}

// scheduleStream separates the schedule's random stream from the model's.
const scheduleStream = 0x7363686564

// settle, plus three times the ttl, is how long the cluster may take to become healthy after the last fault (invariant
// L1). It allows for two elections, a crash recovery, and a base backup that fails once.
const settle = 60 * time.Second

// Run simulates one seed.
func Run(seed uint64, o Options) Result {
	r := rand.New(rand.NewPCG(seed, scheduleStream))
	p := draw(r, seed, o)
	g := &generator{r: r, p: p, o: o, scenario: simcluster.NewScenario(simcluster.Options{}, true)}
	g.do("%s", p.model)
	g.do("%s", strings.TrimSpace(p.cluster+" "+o.Synchronous))
	if o.Duplicate {
		g.do("duplicate z %s", pick(r, p.names...))
	}
	if g.err == nil {
		g.play()
	}
	w := g.scenario.World()
	if w == nil {
		return Result{Seed: seed, Commands: g.commands, Err: g.err}
	}
	defer w.Close()
	var wrong []string
	outages := 0
	if o.CheckReports && len(w.Violations()) == 0 {
		wrong, outages = w.CheckReports(o.Tamper)
	}
	return Result{
		Outages: outages, ReportErrors: wrong,
		Seed: seed, Violations: w.Violations(), Hash: w.Hash(), Events: w.Events(), Time: w.Now(),
		Commands: g.commands, Err: g.err, Stuck: w.Mixed() && !w.Healthy() && !o.Duplicate,
	}
}

// Replay runs a schedule and returns the invariant violations.
func Replay(commands []string) []simcluster.Violation {
	s := simcluster.NewScenario(simcluster.Options{}, true)
	for _, c := range commands {
		if err := s.Do(c); err != nil {
			return nil
		}
		if s.World() != nil && len(s.World().Violations()) > 0 {
			break
		}
	}
	if s.World() == nil {
		return nil
	}
	defer s.World().Close()
	return s.World().Violations()
}

// generator generates random commands and runs them.
type generator struct {
	r        *rand.Rand
	p        profile
	o        Options
	scenario *simcluster.Scenario
	commands []string
	err      error
	forgot   bool
}

func (g *generator) do(format string, args ...any) {
	c := format
	if len(args) > 0 {
		c = fmt.Sprintf(format, args...)
	}
	g.commands = append(g.commands, c)
	if err := g.scenario.Do(c); err != nil && g.err == nil {
		g.err = err
	}
}

// failed reports whether a command has failed or an invariant has been violated.
func (g *generator) failed() bool { return g.err != nil || len(g.scenario.World().Violations()) > 0 }

func (g *generator) play() {
	w := g.scenario.World()
	for !g.failed() && w.Now() < g.p.faults+20*time.Second {
		g.do("run %v", randomDuration(g.r, 0, g.p.maxInterval))
		if g.failed() {
			return
		}
		g.fault()
	}
	if g.failed() {
		return
	}
	if o := g.o; o.Duplicate {
		return // a cluster with two hosts under one name never stabilizes
	}
	g.do("end-faults")
	g.do("settle %v", settle+3*time.Duration(g.p.ttl)*time.Second)
	if !g.failed() {
		g.do("run 5s")
	}
}

// fault injects one random fault. It also occasionally restarts nodes and heals the network.
func (g *generator) fault() {
	nodes := g.scenario.World().Nodes()
	for _, n := range nodes {
		if !n.Up() && g.r.IntN(3) == 0 {
			g.do("restart %s", n.Host())
		}
	}
	if g.r.IntN(4) == 0 {
		g.do("heal")
	}
	g.inject(pick(g.r, g.p.kinds...), pick(g.r, nodes...), pick(g.r, nodes...))
}

// inject injects a fault of the given kind on node n. m is the second node for faults that need one.
func (g *generator) inject(kind string, n, m *simcluster.Node) {
	r := g.r
	a, b := n.Host(), m.Host()
	if g.failsafe(kind, n) {
		return
	}
	switch kind {
	case "kill", "kill-agent", "kill-guard", "kill-postgres", "stop", "lose-reply", "expire-session":
		g.do("%s %s", kind, a)
	case "freeze", "freeze-guard", "freeze-postmaster", "freeze-node":
		g.do("%s %s %v", kind, a, randomDuration(r, 100*time.Millisecond, time.Duration(g.p.ttl)*2*time.Second))
	case "kill-postmaster", "busy", "kill-agent-and-guard", "freeze-several", "start-manually", "lose-events":
		g.processes(kind, n)
	case "cut":
		g.do("cut %s", a)
	case "cut-dcs":
		g.do("cut %s dcs", a)
	case "cut-pair":
		if a != b {
			g.do("cut %s %s", a, b)
		}
	case "cut-members", "brief-partition":
		g.isolatePrimary(kind)
	case "slow-dcs", "slow-wal":
		g.do("%s %s %v", kind, a, randomDuration(r, 100*time.Millisecond, 4*time.Second))
	case "drift":
		g.do("drift %s %.3f", a, 0.9+0.2*r.Float64())
	case "swap":
		g.swap(n)
	case "roll-back":
		g.rollBack(n)
	case "wipe":
		g.wipe(n)
	case "fail":
		g.do("fail %s %s", a, pick(r, "promote", "start", "stop", "clone", "rewind"))
	case "break":
		g.do(pick(r, "break %s", "break %s soon", "fill-disk %s", "repair %s"), a)
	case "tag":
		g.do("tag %s %s", a, pick(r, "replicatefrom="+b, "nofailover=true", "nofailover=false", "failover_priority=2",
			"failover_priority=0"))
	default:
		g.operate(kind, a, b)
	}
}

// operate performs an operator action.
func (g *generator) operate(kind, a, b string) {
	r := g.r
	switch kind {
	case "switchover":
		if p := g.primary(); p != "" {
			a = p
		}
		if r.IntN(3) == 0 || a == b {
			g.do("switchover %s", a)
		} else {
			g.do("switchover %s %s", a, b)
		}
	case "failover":
		g.do("failover %s", b)
	case "restart-postgres":
		if p := g.primary(); p != "" && r.IntN(3) > 0 {
			a = p
		}
		g.do("restart-postgres %s", a)
	case "freeze-receiver":
		g.freezeReceiver(b)
	case "standby-cluster":
		g.follow()
	case "schedule-restart":
		g.do("schedule-restart %v %s", randomDuration(r, 0, 10*time.Second), a)
	case "parameter-too-low", "cancel-reinit":
		g.do("%s %s", kind, a)
	case "reinit":
		g.do("reinit %s %s", a, pick(r, "force", "from-leader"))
	case "schedule":
		g.do("schedule %v %s %s", randomDuration(r, time.Second, 20*time.Second), a, b)
	case "pause":
		g.do("pause on")
		g.do("run %v", randomDuration(r, time.Second, 20*time.Second))
		g.do("pause off")
	case "ttl":
		g.do("set ttl=%d", pick(r, 4, 8, 10, 20))
	case "ttl-lost": // the response to the renewal that lowers the ttl is lost, then the DCS is cut off
		g.loseTTL()
	case "slow-cut": // the DCS becomes slow, then unreachable
		if p := g.primary(); p != "" {
			g.do("slow-dcs %s %v", p, randomDuration(r, 500*time.Millisecond, 3*time.Second))
			g.do("run %v", randomDuration(r, time.Second, 6*time.Second))
			g.do("cut %s dcs", p)
		}
	case "kill-new": // a primary dies right after its promotion
		g.killSuccessor()
	case "delete-leader", "delete-lease", "delete-initialize":
		g.do("delete %s", strings.TrimPrefix(kind, "delete-"))
	case "restore-lease":
		g.restoreLease(b)
	case "restore-dcs":
		g.restoreDCS(a, b)
	case "garbage":
		g.do("put %s %s", pick(r, "lease", "failover", "config", "members/a", "history", "status", "sync"),
			pick(r, "{", "[]", "null", "nonsense", `{"epoch":"x"}`, "0", "{}"))
	}
}

func (g *generator) loseTTL() {
	g.do("set ttl=20")
	g.do("run %v", randomDuration(g.r, 3*time.Second, 6*time.Second))
	p := g.primary()
	if p == "" {
		return
	}
	g.do("set ttl=%d", pick(g.r, 4, 8))
	g.do("lose-reply %s", p)
	g.do("run %v", randomDuration(g.r, 0, 4*time.Second))
	g.do("cut %s dcs", p)
	g.do("run %v", randomDuration(g.r, 5*time.Second, 20*time.Second))
}

// killSuccessor kills the primary's host, waits for the next primary, and kills its host shortly afterwards.
func (g *generator) killSuccessor() {
	before := g.primary()
	if before != "" {
		g.do("kill %s", before)
	}
	const step = 100 * time.Millisecond
	waited := time.Duration(0)
	w := g.scenario.World()
	for waited < 3*time.Duration(g.p.ttl)*time.Second && g.primary() == "" && !g.failed() {
		w.Run(step)
		waited += step
	}
	g.commands = append(g.commands, fmt.Sprintf("run %v", waited))
	if p := g.primary(); p != "" && !g.failed() {
		g.do("run %v", randomDuration(g.r, 0, 300*time.Millisecond))
		g.do("kill %s", p)
	}
}

// primary returns the host of a node that accepts writes, or "" if there is none.
func (g *generator) primary() string {
	for _, n := range g.scenario.World().Nodes() {
		if n.Writable() {
			return n.Host()
		}
	}
	return ""
}

// swap replaces pgregent with Patroni on a node, or the reverse.
func (g *generator) swap(n *simcluster.Node) {
	if n.RunsPatroni() {
		g.do("swap %s pgregent", n.Host())
		return
	}
	g.do("swap %s patroni", n.Host())
}

// wipe deletes a data directory, unless it could be the last copy.
func (g *generator) wipe(n *simcluster.Node) {
	w := g.scenario.World()
	if w.Healthy() && !n.Writable() {
		g.do("wipe %s", n.Host())
	}
}

// Text formats a result as a scenario file.
func Text(r Result) string {
	var b strings.Builder
	for _, v := range r.Violations {
		fmt.Fprintf(&b, "# %s\n", strings.ReplaceAll(strings.TrimSpace(v.String()), "\n", "\n#   "))
	}
	fmt.Fprintf(&b, "# Seed %d.\n\n", r.Seed)
	for _, c := range r.Commands {
		fmt.Fprintf(&b, "%s\n----\n\n", c)
	}
	return strings.TrimRight(b.String(), "\n") + "\n"
}

// Shorten minimizes a schedule by dropping commands as long as it still violates the invariant id.
func Shorten(commands []string, id string) []string {
	fails := func(c []string) bool {
		for _, v := range Replay(c) {
			if v.ID == id {
				return true
			}
		}
		return false
	}
	for size := max(1, (len(commands)-2)/2); size >= 1; size /= 2 {
		for i := 2; i+size <= len(commands); {
			if slices.Contains(commands[i:i+size], "end-faults") {
				i += size
				continue
			}
			shorter := append(append([]string(nil), commands[:i]...), commands[i+size:]...)
			if fails(shorter) {
				commands = shorter
			} else {
				i += size
			}
		}
	}
	return commands
}
