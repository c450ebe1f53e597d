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
	// Prewarm gives the servers hot pages, which take from milliseconds to an hour to load.
	Prewarm bool
	// Synchronous holds synchronous replication settings, in the syntax of the cluster command.
	Synchronous string
	// CrossSite, if not empty, spreads the members over sites and is the value of synchronous_cross_site.
	CrossSite string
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
const baseRecoveryTimeout = 60 * time.Second

// Run simulates one seed.
func Run(seed uint64, o Options) Result {
	r := rand.New(rand.NewPCG(seed, scheduleStream))
	p := drawProfile(r, seed, o)
	g := &generator{rng: r, profile: p, options: o, scenario: simcluster.NewScenario(simcluster.Options{}, true)}
	g.runCommand("%s", p.modelCommand)
	g.runCommand("%s", strings.TrimSpace(p.clusterCommand+" "+o.Synchronous))
	if o.Duplicate {
		g.runCommand("duplicate z %s", pickRandom(r, p.nodeNames...))
	}
	if o.Prewarm {
		g.runCommand("set prewarm=%s", pickRandom(r, "switchover", "continuous"))
		for _, name := range p.nodeNames {
			g.runCommand("prewarm-time %s %v", name, pickRandom(r, 50*time.Millisecond, 5*time.Second, time.Hour))
		}
	}
	if g.err == nil {
		g.runSchedule()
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
		Seed: seed, Violations: w.Violations(), Hash: w.Hash(), Events: w.EventCount(), Time: w.Now(),
		Commands: g.commands, Err: g.err, Stuck: w.RecoveryDependsOnPatroni() && !w.Healthy() && !o.Duplicate,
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
	rng            *rand.Rand
	profile        profile
	options        Options
	scenario       *simcluster.Scenario
	commands       []string
	err            error
	voterStateLost bool
}

func (g *generator) runCommand(format string, args ...any) {
	c := format
	if len(args) > 0 {
		c = fmt.Sprintf(format, args...)
	}
	g.commands = append(g.commands, c)
	if err := g.scenario.Do(c); err != nil && g.err == nil {
		g.err = err
	}
}

// hasFailed reports whether a command has failed or an invariant has been violated.
func (g *generator) hasFailed() bool { return g.err != nil || len(g.scenario.World().Violations()) > 0 }

func (g *generator) runSchedule() {
	w := g.scenario.World()
	for !g.hasFailed() && w.Now() < g.profile.faultDuration+20*time.Second {
		g.runCommand("run %v", randomDuration(g.rng, 0, g.profile.maxFaultInterval))
		if g.hasFailed() {
			return
		}
		g.injectRandomFault()
	}
	if g.hasFailed() {
		return
	}
	if o := g.options; o.Duplicate {
		return // a cluster with two hosts under one name never stabilizes
	}
	g.runCommand("end-faults")
	g.runCommand("settle %v", baseRecoveryTimeout+3*time.Duration(g.profile.ttl)*time.Second)
	if !g.hasFailed() {
		g.runCommand("run 5s")
	}
	g.awaitRollingRestart()
}

// awaitRollingRestart fails the run unless a rolling restart ends, in whatever state, once the faults have.
func (g *generator) awaitRollingRestart() {
	w := g.scenario.World()
	if slices.ContainsFunc(w.Nodes(), (*simcluster.Node).RunsPatroni) {
		return // A Patroni leader ignores the record.
	}
	for deadline := w.Now() + 3*time.Minute; !g.hasFailed() && w.RollingRestart().Active(); {
		if w.Now() > deadline {
			g.err = fmt.Errorf("the rolling restart has not ended: %+v", w.RollingRestart())
			return
		}
		g.runCommand("run 5s")
	}
}

// injectRandomFault injects one random fault. It also occasionally restarts nodes and heals the network.
func (g *generator) injectRandomFault() {
	nodes := g.scenario.World().Nodes()
	for _, n := range nodes {
		if !n.AgentRunning() && g.rng.IntN(3) == 0 {
			g.runCommand("restart %s", n.Host())
		}
	}
	if g.rng.IntN(4) == 0 {
		g.runCommand("heal")
	}
	g.injectFault(pickRandom(g.rng, g.profile.faultKinds...), pickRandom(g.rng, nodes...), pickRandom(g.rng, nodes...))
}

// injectFault injects a fault of the given kind on node n. m is the second node for faults that need one.
func (g *generator) injectFault(kind string, n, m *simcluster.Node) {
	r := g.rng
	a, b := n.Host(), m.Host()
	if g.injectFailsafeFault(kind, n) {
		return
	}
	switch kind {
	case "kill", "kill-agent", "kill-guard", "kill-postgres", "stop", "lose-reply", "expire-session":
		g.runCommand("%s %s", kind, a)
	case "freeze", "freeze-guard", "freeze-postmaster", "freeze-node":
		g.runCommand("%s %s %v", kind, a, randomDuration(r, 100*time.Millisecond,
			time.Duration(g.profile.ttl)*2*time.Second))
	case "kill-postmaster", "busy", "kill-agent-and-guard", "freeze-several", "start-manually", "lose-events", "crash-under-load":
		g.injectProcessFault(kind, n)
	case "cut":
		g.runCommand("cut %s", a)
	case "cut-dcs":
		g.runCommand("cut %s dcs", a)
	case "cut-pair":
		if a != b {
			g.runCommand("cut %s %s", a, b)
		}
	case "cut-members", "brief-partition":
		g.isolatePrimary(kind)
	case "lose-site":
		g.loseSite(n.Site(), m.Site())
	case "slow-dcs", "slow-wal":
		g.runCommand("%s %s %v", kind, a, randomDuration(r, 100*time.Millisecond, 4*time.Second))
	case "drift":
		g.runCommand("drift %s %.3f", a, 0.9+0.2*r.Float64())
	case "swap":
		g.swapDaemon(n)
	case "roll-back":
		g.rollBackDisk(n)
	case "wipe":
		g.wipeDataDir(n)
	case "fail":
		g.runCommand("fail %s %s", a, pickRandom(r, "promote", "start", "stop", "clone", "rewind"))
	case "break":
		g.runCommand(pickRandom(r, "break %s", "break %s soon", "fill-disk %s", "repair %s"), a)
	case "tag":
		g.runCommand("tag %s %s", a, pickRandom(r, "replicatefrom="+b, "nofailover=true", "nofailover=false",
			"failover_priority=2",
			"failover_priority=0"))
	default:
		g.runOperatorAction(kind, a, b)
	}
}

// runOperatorAction performs an operator action.
func (g *generator) runOperatorAction(kind, a, b string) {
	r := g.rng
	switch kind {
	case "switchover":
		if p := g.primaryHost(); p != "" {
			a = p
		}
		if r.IntN(3) == 0 || a == b {
			g.runCommand("switchover %s", a)
		} else {
			g.runCommand("switchover %s %s", a, b)
		}
	case "failover":
		g.runCommand("failover %s", b)
	case "restart-postgres":
		if p := g.primaryHost(); p != "" && r.IntN(3) > 0 {
			a = p
		}
		g.runCommand("restart-postgres %s", a)
	case "rolling-restart":
		if r.IntN(4) == 0 {
			g.runCommand("lower-limit")
		}
		g.runCommand(pickRandom(r, "rolling-restart %s timeout=20s allow-degraded", "rolling-restart %s timeout=20s allow-degraded",
			"rolling-restart %s timeout=20s pending", "rolling-restart %s timeout=20s in=3s", "cancel-rolling %s"), a)
		g.runCommand("run %v", randomDuration(r, 0, 4*time.Second))
		g.injectRandomFault() // The steps take seconds, so the next regular fault would usually miss them.
	case "freeze-receiver":
		g.freezeReceiver(b)
	case "slow-checkpoint":
		g.slowCheckpoint(a)
	case "standby-cluster":
		g.followRemoteCluster()
	case "schedule-restart":
		g.runCommand("schedule-restart %v %s", randomDuration(r, 0, 10*time.Second), a)
	case "parameter-too-low", "cancel-reinit":
		g.runCommand("%s %s", kind, a)
	case "reinit":
		g.runCommand("reinit %s %s", a, pickRandom(r, "force", "from-leader"))
	case "schedule":
		g.runCommand("schedule %v %s %s", randomDuration(r, time.Second, 20*time.Second), a, b)
	case "pause":
		g.runCommand("pause on")
		g.runCommand("run %v", randomDuration(r, time.Second, 20*time.Second))
		g.runCommand("pause off")
	case "ttl":
		g.runCommand("set ttl=%d", pickRandom(r, 4, 8, 10, 20))
	case "ttl-lost": // the response to the renewal that lowers the ttl is lost, then the DCS is cut off
		g.loseTTLChangeReply()
	case "slow-cut": // the DCS becomes slow, then unreachable
		if p := g.primaryHost(); p != "" {
			g.runCommand("slow-dcs %s %v", p, randomDuration(r, 500*time.Millisecond, 3*time.Second))
			g.runCommand("run %v", randomDuration(r, time.Second, 6*time.Second))
			g.runCommand("cut %s dcs", p)
		}
	case "kill-new": // a primary dies right after its promotion
		g.killSuccessor()
	case "delete-leader", "delete-lease", "delete-initialize":
		g.runCommand("delete %s", strings.TrimPrefix(kind, "delete-"))
	case "restore-lease":
		g.restoreLease(b)
	case "restore-dcs":
		g.restoreDCS(a, b)
	case "garbage":
		g.runCommand("put %s %s", pickRandom(r, "lease", "failover", "config", "members/a", "history", "status", "sync"),
			pickRandom(r, "{", "[]", "null", "nonsense", `{"epoch":"x"}`, "0", "{}"))
	}
}

func (g *generator) loseTTLChangeReply() {
	g.runCommand("set ttl=20")
	g.runCommand("run %v", randomDuration(g.rng, 3*time.Second, 6*time.Second))
	p := g.primaryHost()
	if p == "" {
		return
	}
	g.runCommand("set ttl=%d", pickRandom(g.rng, 4, 8))
	g.runCommand("lose-reply %s", p)
	g.runCommand("run %v", randomDuration(g.rng, 0, 4*time.Second))
	g.runCommand("cut %s dcs", p)
	g.runCommand("run %v", randomDuration(g.rng, 5*time.Second, 20*time.Second))
}

// killSuccessor kills the primary's host, waits for the next primary, and kills its host shortly afterwards.
func (g *generator) killSuccessor() {
	before := g.primaryHost()
	if before != "" {
		g.runCommand("kill %s", before)
	}
	const step = 100 * time.Millisecond
	waited := time.Duration(0)
	w := g.scenario.World()
	for waited < 3*time.Duration(g.profile.ttl)*time.Second && g.primaryHost() == "" && !g.hasFailed() {
		w.Run(step)
		waited += step
	}
	g.commands = append(g.commands, fmt.Sprintf("run %v", waited))
	if p := g.primaryHost(); p != "" && !g.hasFailed() {
		g.runCommand("run %v", randomDuration(g.rng, 0, 300*time.Millisecond))
		g.runCommand("kill %s", p)
	}
}

// primaryHost returns the host of a node that accepts writes, or "" if there is none.
func (g *generator) primaryHost() string {
	for _, n := range g.scenario.World().Nodes() {
		if n.Writable() {
			return n.Host()
		}
	}
	return ""
}

// swapDaemon replaces pgregent with Patroni on a node, or the reverse.
func (g *generator) swapDaemon(n *simcluster.Node) {
	if n.RunsPatroni() {
		g.runCommand("swap %s pgregent", n.Host())
		return
	}
	g.runCommand("swap %s patroni", n.Host())
}

// wipeDataDir deletes a data directory, unless it could be the last copy.
func (g *generator) wipeDataDir(n *simcluster.Node) {
	w := g.scenario.World()
	if w.Healthy() && !n.Writable() {
		g.runCommand("wipe %s", n.Host())
	}
}

// FormatScenario formats a result as a scenario file.
func FormatScenario(r Result) string {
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

// MinimizeSchedule minimizes a schedule by dropping commands as long as it still violates the invariant id.
func MinimizeSchedule(commands []string, id string) []string {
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
