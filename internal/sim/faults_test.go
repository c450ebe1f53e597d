package sim_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgregent/pgregent/internal/sim"
	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

// codeBug is a bug to inject into a production file by replacing old with new. The simulation must detect it.
type codeBug struct {
	what, file, old, new string
	play                 trigger
}

// trigger is what exposes a bug: the sim.Options of random schedules, or a scenario.
type trigger any

// scenario names a file in simcluster/testdata. It triggers a bug that needs a longer sequence of faults than random
// schedules produce.
type scenario string

// root is the module's directory.
const root = "../.."

func codeBugs() []codeBug {
	reliableDCS := func(focus ...string) sim.Options { return sim.Options{ReliableDCS: true, Focus: focus} }
	patroni := func(focus ...string) sim.Options { return sim.Options{ReliableDCS: true, Patroni: true, Focus: focus} }
	failsafe := func(focus ...string) sim.Options {
		return sim.Options{Failsafe: true, Focus: focus, Only: len(focus) > 0}
	}
	early := sim.Options{Synchronous: "synchronous_mode=quorum early=on", ReliableDCS: true, NoFailsafe: true, Only: true,
		Focus: []string{"cut", "cut-pair", "freeze", "kill"}}
	again := early
	again.Focus = []string{"cut", "cut-pair", "kill-agent", "kill"}
	behind := early
	behind.Focus = []string{"cut-members", "slow-dcs"}
	soon := early
	soon.Focus = []string{"brief-partition"}
	rollback := sim.Options{Synchronous: "synchronous_mode=on synchronous_mode_strict=true", ReliableDCS: true, NoFailsafe: true,
		Only: true, Focus: []string{"roll-back"}}
	crash := func(mode string) sim.Options {
		return sim.Options{Synchronous: "synchronous_mode=" + mode, ReliableDCS: true, NoFailsafe: true, Only: true,
			Focus: []string{"crash-under-load", "slow-wal", "cut-pair"}}
	}
	return []codeBug{
		{"the DCS is not read again before data is replaced", "internal/agent/node.go",
			"(isDestructive(d) && !once ||", "(false && !once ||", reliableDCS("cut", "kill-new")},
		{"the lease is renewed without its session", "internal/agent/leaseholder/holder.go", "err := l.session.Renew(call)\n",
			"err := error(nil)\n", patroni()},
		{"the deadline is computed from the time of the response", "internal/agent/renew.go",
			"deadline := n.lease.RecordOutcome(step, res, err)\n",
			"step.Sent = n.host.Now()\n\tdeadline := n.lease.RecordOutcome(step, res, err)\n",
			sim.Options{Focus: []string{"slow-cut"}}},
		{"the saved promotion intent is ignored", "internal/agent/lineage/state.go",
			"if in == nil || h.Tip <= in.From.Timeline || s.hasPromotionID(h.Tip) {", "if true {",
			sim.Options{ReliableDCS: true, Focus: []string{"kill-new"}, Only: true}},
		{"a primary restarts without checking its WAL", "internal/agent/start.go", "if err := n.rollback.VerifyNoWALLost(ctx); err != nil {",
			"if err := error(nil); err != nil {", rollback},
		{"a primary ignores the positions of its standbys", "internal/agent/lineage/rollback.go", "standbys := r.standbyPositions(ctx)",
			"var standbys []standbyPosition", rollback},
		{"a rolled-back synchronous standby is promoted", "internal/policy/rollback.go", "(wasPrimary || synchronous) &&",
			"(wasPrimary || synchronous && false) &&", rollback},
		{"a promotion is not announced", "internal/agent/renew.go", "if announce.ID != \"\" {", "if false {", reliableDCS("kill-new")},
		{"a DCS read does not yield the scheduler", "internal/agent/adapters.go",
			"return sched.Call(s.host, func() (dcs.Snapshot, error) { return s.client.Read(ctx) })",
			"return s.client.Read(ctx)", reliableDCS()},
		{"a vote is not binding", "internal/lease/voter.go", "v.state.Closed = maxStamp(v.state.Closed, q.Stamp)\n", "",
			failsafe("voter-flip")},
		{"a grant is not saved to disk", "internal/agent/failsafe/voter.go", "if a.Yes {\n\t\tif err := v.save(); err != nil {",
			"if a.Yes {\n\t\tif err := error(nil); err != nil {", failsafe()},
		{"the grant quorum is too small by one", "internal/lease/list.go", "return len(l.Members)/2 + 1",
			"return len(l.Members) / 2", failsafe()},
		{"the lease is acquired before it expires", "internal/lease/acquire.go", "left := l.versionFirstSeenAt + ttl - now\n",
			"left := l.versionFirstSeenAt + ttl/2 - now\n", sim.Options{}},
		{"a stale lease record is trusted", "internal/lease/stale.go", "s.Compare(l.newestStamp) < 0 && !l.isOwnRecord(l.record)", "false",
			sim.Options{ReliableDCS: true, Focus: []string{"restore-lease"}, Only: true}},
		{"a ttl is lowered in one phase", "internal/lease/lease.go", "if ttl < old || pauseEnds {", "if pauseEnds {",
			sim.Options{Focus: []string{"ttl-lost"}}},
		{"an orphaned leader key is not deleted", "internal/agent/leaseholder/holder.go", "step, err := l.DropOrphanLeaderKey(l.SessionID())\n\tif err != nil {",
			"step, err := l.DropOrphanLeaderKey(l.SessionID())\n\tif true {", reliableDCS()},
		{"a failed renewal is treated as a lost lease", "internal/agent/renew.go", "-sent, err)\n\tif err != nil {\n\t\treturn err",
			"-sent, err)\n\tif err != nil {\n\t\tn.lease.MarkEpochClosed()\n\t\treturn err", sim.Options{ReliableDCS: true, Late: true}},
		{"a switchover candidate takes over with missing WAL", "internal/policy/lastleader.go",
			"if v.Lease.Held || !v.Lease.Present || end <= at {", "if true {",
			reliableDCS("switchover", "freeze-receiver")},
		{"a Patroni member takes over with missing WAL", "internal/agent/stop.go",
			"if proof == fence.ProofShutdown && clean && kept == nil &&", "if proof == fence.ProofShutdown && clean &&",
			sim.Options{ReliableDCS: true, Patroni: true, Focus: []string{"switchover", "freeze-receiver", "slow-wal"},
				Only: true}},
		{"a crashed primary gives up its unsent WAL", "internal/policy/crash.go", "\tend := v.Server.Branch.End\n\tfor ",
			"\tend := eligible[0].End\n\tfor ", crash("off")},
		{"a crashed primary picks a synchronous standby itself", "internal/policy/crash.go",
			"Release{Unable: true, Crashed: true}", "Release{Target: eligible[len(eligible)-1].Name, Crashed: true}", crash("quorum")},
		{"a promotion bypasses the guard", "internal/agent/promote.go", "if err := n.guard.AllowPromote(ctx, epoch); err != nil {",
			"if err := error(nil); err != nil {", sim.Options{}},
		{"a promoted server has no deadline", "internal/fencerules/machine.go",
			"m.state.Postmaster.Primary = true\n\tm.state.Postmaster.Epoch = epoch\n",
			"m.state.Postmaster.Epoch = epoch\n",
			sim.Options{Focus: []string{"cut-dcs"}}},
		{"the guard releases a lease that was acquired again", "internal/agent/guardrelease.go",
			"if !l.NeedsRelease() || record.Epoch != ended.Epoch {", "if !l.NeedsRelease() {",
			sim.Options{ReliableDCS: true, Focus: []string{"kill-agent"}, Only: true}},
		{"an epoch is closed while orphaned backends run", "internal/fencerules/stop.go", "if m.serverPresent && !m.HasLiveProcesses() {",
			"if m.serverPresent && !m.state.Postmaster.Running {",
			sim.Options{Focus: []string{"kill-postmaster"}}},
		{"the revocation quorum is too small by one", "internal/policy/revoke.go", "return have > s.Quorum",
			"return have >= s.Quorum", early},
		{"a standby does not save its disconnection", "internal/agent/follow.go", "n.host.Call(func() { err = n.failsafe.Voter().RecordDisconnect(stamp) })\n", "",
			again},
		{"a disconnection from an older record is counted", "internal/agent/peers/revocation.go",
			"p.Disconnected = p.Reachable && r.peers.disconnectedFrom(p.Name) == record.Stamp()",
			"p.Disconnected = p.Reachable && r.peers.disconnectedFrom(p.Name) != (lease.Stamp{})", behind},
		{"a standby reconnects before the record has changed", "internal/agent/follow.go",
			"member == r.Holder && n.failsafe.Voter().MustNotStream(r.Stamp()) {", "r.Epoch == 0 && r.Holder != \"\" {", soon},
		{"an early failover ignores a change of the sync key", "internal/agent/acquire.go",
			"step.Txn.If = append(step.Txn.If, dcs.Cond{Key: cluster.KeySync, Version: dcs.Version(n.store.Sync.Version)})\n",
			"", early},
		{"a deposed leader updates the sync key", "internal/agent/publish.go", "res, err := n.lease.CommitWithResult(ctx, txn)\n",
			"txn.If = txn.If[1:]\n\t_ = record\n\tres, err := n.lease.CommitWithResult(ctx, txn)\n", early},
		{"a member that may run Patroni need not consent", "internal/lease/failsafe.go", "{ l.mayRunPatroni = members }", "{}",
			scenario("failsafe_listed_member_runs_patroni.txt")},
		{"a member without voter state votes at once", "internal/lease/voter.go", "(q.TTL <= 0 || forgottenGrantLeft > 0)", "false",
			scenario("failsafe_voter_state_lost_after_grant.txt")},
		{"a member without voter state never votes", "internal/lease/voter.go", "(q.TTL <= 0 || forgottenGrantLeft > 0)", "true",
			scenario("failsafe_migration_leader_lost.txt")},
		{"a crashed leader that was promoted by hand needs no votes", "internal/agent/observe.go", "known.StoppedAsLastLeader() &&",
			"known.LeaseHolder == n.cfg.Name &&", scenario("dcs_emptied_promoted_manually.txt")},
		{"any surviving guard counts as a pause", "internal/agent/leaseholder/holder.go",
			"l.resumedWithoutDeadline = l.guardHasNoDeadline()", "l.resumedWithoutDeadline = st.Epoch != 0",
			scenario("dcs_emptied_promoted_after_pause.txt")},
		{"a pause counts as a restore", "internal/agent/observe.go", " && (backup || recovered)", "",
			scenario("dcs_emptied_pause_without_restore.txt")},
		{"a crashed leader does not wait for its possible successors", "internal/policy/majorupgrade.go",
			"range v.Store.PossibleSuccessors {", "range v.Store.PossibleSuccessors[:0] {", scenario("dcs_emptied_successor_down.txt")},
	}
}

// TestCodeBugsApply checks that the text that each bug replaces occurs exactly once in the current code.
func TestCodeBugsApply(t *testing.T) {
	for _, f := range codeBugs() {
		text, err := os.ReadFile(filepath.Join(root, f.file))
		if err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(string(text), f.old); n != 1 {
			t.Errorf("%s: %s contains %q %d times, want once; update the injected bug", f.what, f.file,
				f.old, n)
		}
	}
}

// TestCodeBugs injects each bug into the production code and requires the simulation to detect it within 2,000
// seeds. Each bug needs its own build, so only PROVE=full runs all of them.
func TestCodeBugs(t *testing.T) {
	all := codeBugs()
	if !full() {
		all = all[:1]
	}
	if only := os.Getenv("FAULT"); only != "" {
		all = nil
		for _, f := range codeBugs() {
			if strings.Contains(f.what, only) {
				all = append(all, f)
			}
		}
	}
	for _, f := range all {
		found, err := f.detect(t.TempDir())
		if err != nil {
			t.Errorf("%s (%s): %v", f.what, f.file, err)
		}
		t.Logf("| %-50s | %-26s | %s |", f.what, f.file, found)
	}
}

// TestWithoutCodeBugs runs the same options without the bugs, to show that the violations come from the bugs.
func TestWithoutCodeBugs(t *testing.T) {
	seeds := uint64(10)
	if full() {
		seeds = 1000
	}
	played := map[string]bool{}
	for _, f := range codeBugs() {
		name := fmt.Sprintf("%+v", f.play)
		o, isRandom := f.play.(sim.Options) // TestFound in simcluster runs the scenarios.
		if played[name] || !isRandom {
			continue
		}
		played[name] = true
		holds(t, seeds, o)
	}
}

// detect builds the simulation with the bug, and runs it until the bug is detected.
func (f codeBug) detect(dir string) (string, error) {
	path, err := filepath.Abs(filepath.Join(root, f.file))
	if err != nil {
		return "", err
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	if strings.Count(string(text), f.old) != 1 {
		return "", fmt.Errorf("the text to replace occurs %d times, want once; update the injected bug",
			strings.Count(string(text), f.old))
	}
	bad, overlay, program := filepath.Join(dir, "bad.go"), filepath.Join(dir, "overlay.json"),
		filepath.Join(dir, "sim.test")
	replace, err := json.Marshal(map[string]any{"Replace": map[string]string{path: bad}})
	if err != nil {
		return "", err
	}
	if err := os.WriteFile(bad, []byte(strings.Replace(string(text), f.old, f.new, 1)), 0o600); err != nil {
		return "", err
	}
	if err := os.WriteFile(overlay, replace, 0o600); err != nil {
		return "", err
	}
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", program,
		".").CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	play, err := json.Marshal(f.play)
	if err != nil {
		return "", err
	}
	run := exec.Command(program)
	run.Env = append(os.Environ(), "HUNT="+string(play))
	out, err := run.Output()
	if err != nil {
		return "-", fmt.Errorf("the bug was not detected: %w: %s", err, out)
	}
	found := strings.TrimSpace(string(out))
	o, isRandom := f.play.(sim.Options)
	if !isRandom {
		return found, nil
	}
	var id string
	var seed uint64
	if _, err := fmt.Sscanf(found, "%s by seed %d", &id, &seed); err != nil {
		return found, err
	}
	if control := sim.Run(seed, o); len(control.Violations) > 0 {
		return found, fmt.Errorf("the seed violates %v even without the bug", control.Violations)
	}
	return found, nil
}

// findViolation runs a trigger, given as JSON, and prints the first violation. It returns an error if there is none.
func findViolation(play string) error {
	var name scenario
	if json.Unmarshal([]byte(play), &name) == nil {
		return playScenario(name)
	}
	var o sim.Options
	if err := json.Unmarshal([]byte(play), &o); err != nil {
		return err
	}
	return searchSeeds(o)
}

// playScenario prints the first invariant that a scenario violates.
func playScenario(name scenario) error {
	text, err := os.ReadFile(filepath.Join("simcluster", "testdata", string(name)))
	if err != nil {
		return err
	}
	_, violations, err := simcluster.Play(string(text), simcluster.Options{})
	if err != nil {
		return err
	}
	if len(violations) == 0 {
		return fmt.Errorf("no violation in %s", name)
	}
	fmt.Printf("%-4s by %s\n", violations[0].ID, name)
	return nil
}

// searchSeeds runs up to 2,000 seeds until an invariant is violated, and prints the invariant and the seed.
func searchSeeds(o sim.Options) error {
	found := make(chan string, 1)
	each(2000, func(seed uint64) bool {
		r := sim.Run(seed, o)
		if len(r.Violations) == 0 {
			return true
		}
		select {
		case found <- fmt.Sprintf("%-4s by seed %d", r.Violations[0].ID, seed):
		default:
		}
		return false
	})
	select {
	case what := <-found:
		fmt.Println(what)
		return nil
	default:
		return fmt.Errorf("no violation in 2000 seeds")
	}
}
