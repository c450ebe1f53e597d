package onewriter

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/testing/faultproxy"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// scenarios returns the scenarios, named after the hazards in docs/internals/hazards.md.
func scenarios() []scenario {
	return []scenario{
		{name: "A1-agent-killed", inject: agentKilled, store: true},
		{name: "A1-agent-oom", inject: agentOOM},
		{name: "A1-guard-killed", inject: guardKilled},
		{name: "A1-both-killed", inject: bothKilled, excepted: true},
		{name: "A2-agent-frozen", inject: agentFrozen},
		{name: "A2-guard-frozen", inject: guardFrozen},
		{name: "A2-both-frozen", inject: bothFrozen, excepted: true},
		{name: "A4-postmaster-killed", inject: postmasterKilled},
		{name: "A5-postmaster-frozen-and-cut", inject: postmasterFrozenAndCut},
		{name: "A6-renewals-held-back", inject: renewalsHeldBack, store: true},
		{name: "A7a-leader-key-deleted", inject: leaderKeyDeleted, store: true},
		{name: "A7b-lease-key-deleted", inject: leaseKeyDeleted, store: true},
		{name: "A7c-session-revoked", inject: sessionRevoked, store: true},
		{name: "A8-revoked-early-and-cut", inject: revokedAndCut, store: true},
		{name: "A15-name-started-twice", inject: startedTwice},
		{name: "A15-name-started-twice-unseen", inject: startedTwiceUnseen},
		{name: "A17-started-by-hand", inject: startedByHand},
		{name: "D2-machine-and-data-lost", inject: machineAndDataLost},
		{name: "A18-two-hundred-sessions", inject: manySessions},
		{name: "C1-replies-lost", inject: repliesLost, store: true},
		{name: "C1-some-replies-lost", inject: someRepliesLost, store: true},
	}
}

// agentKilled kills the agent. It is restarted only after the failover.
func agentKilled(r *run) error {
	r.markFault()
	r.kill(r.agent())
	return nil
}

// agentOOM makes the OOM killer kill the agent, by moving it to a cgroup with almost no memory.
func agentOOM(r *run) error {
	group := os.Getenv(oomEnv)
	if group == "" {
		r.note("no memory cgroup; using SIGKILL instead of the OOM killer")
		return agentKilled(r)
	}
	if err := os.WriteFile(filepath.Join(group, "cgroup.procs"), []byte(fmt.Sprint(r.agent())), 0); err != nil {
		return err
	}
	r.markFault()
	for end := time.Now().Add(10 * time.Second); r.old.Running(); {
		if time.Now().After(end) {
			return errors.New("the OOM killer did not kill the agent")
		}
		// Make the agent allocate by sending it a large request.
		ask := http.Client{Timeout: 50 * time.Millisecond}
		if res, err := ask.Post(fmt.Sprintf("http://127.0.0.1:%d/switchover", r.old.APIPort), "text/plain",
			strings.NewReader(strings.Repeat("x", 1<<20))); err == nil {
			_ = res.Body.Close()
		}
		ask.CloseIdleConnections()
	}
	r.note("killed %v after its memory limit was lowered", time.Since(r.fault).Round(time.Millisecond))
	r.markFault()
	return nil
}

// guardKilled kills the guard. The agent may start a new guard and restart PostgreSQL in place, so it is frozen later.
func guardKilled(r *run) error {
	pids, err := r.guards()
	if err != nil {
		return err
	}
	r.markFault()
	r.kill(pids...)
	r.forceFailover()
	return nil
}

func bothKilled(r *run) error {
	pids, err := r.guards()
	if err != nil {
		return err
	}
	r.markFault()
	r.kill(append(pids, r.agent())...)
	return nil
}

// frozenFor suspends processes for 0.5 to 3 times the ttl. If the leader survives, a failover is forced afterwards.
func (r *run) frozenFor(pids ...int) error {
	d := rig.RandomDuration(r.rng, ttl/2, 3*ttl)
	r.note("frozen for %v", d.Round(time.Millisecond))
	r.markFault()
	r.freeze(pids...)
	rig.Sleep(context.Background(), d) // the duration of the fault
	r.thaw(pids...)
	// The resumed processes act on stale state. This is when they could cause harm.
	rig.Sleep(context.Background(), 300*time.Millisecond)
	if !r.failedOver() {
		r.forceFailover()
	}
	return nil
}

func agentFrozen(r *run) error { return r.frozenFor(r.agent()) }

func guardFrozen(r *run) error {
	pids, err := r.guards()
	if err != nil {
		return err
	}
	return r.frozenFor(pids...)
}

// bothFrozen freezes agent and guard. The kernel timer kills the guard at the deadline set by the last renewal before
// the fault, so the server loses its guard only then.
func bothFrozen(r *run) error {
	pids, err := r.guards()
	if err != nil {
		return err
	}
	err = r.frozenFor(append(pids, r.agent())...)
	r.until = r.fault.Add(leaseValidity)
	return err
}

// postmasterKilled kills the postmaster. The agent may restart it in place in the same epoch.
func postmasterKilled(r *run) error {
	pid, err := r.postmaster()
	if err != nil {
		return err
	}
	r.markFault()
	r.kill(pid)
	r.forceFailover()
	return nil
}

// postmasterFrozenAndCut freezes the postmaster and cuts the DCS link. The server handles no signals, its sessions keep
// running, and the lease cannot be renewed.
func postmasterFrozenAndCut(r *run) error {
	pid, err := r.postmaster()
	if err != nil {
		return err
	}
	mode := faultproxy.Refuse
	if r.rng.IntN(2) == 0 {
		mode = faultproxy.BlackHole
	}
	r.markFault()
	r.freeze(pid)
	rig.Sleep(context.Background(), rig.RandomDuration(r.rng, 0, 300*time.Millisecond)) // varies the timing of the fault
	r.old.DCSProxy.SetMode(mode)
	return nil
}

// renewalsHeldBack delays every DCS response until the lease that it confirms has almost expired.
func renewalsHeldBack(r *run) error {
	r.markFault()
	r.old.DCSProxy.SetFaults(faultproxy.Faults{ReplyDelay: ttl - 200*time.Millisecond})
	return nil
}

func leaderKeyDeleted(r *run) error {
	r.markFault()
	if err := r.c.Store.Delete("leader"); err != nil {
		return err
	}
	r.forceFailover()
	return nil
}

// leaseKeyDeleted is like leaderKeyDeleted, but the freeze can precede the leader's next renewal. The record is then in doubt, and
// the other members must wait for the leader to respond (rule R17), so the test resumes it.
func leaseKeyDeleted(r *run) error {
	r.markFault()
	if err := r.c.Store.Delete("lease"); err != nil {
		return err
	}
	if !r.freezeAgentUnlessFailedOver() {
		return nil
	}
	isInDoubt := func() bool {
		return slices.ContainsFunc(r.c.Nodes, func(d *rig.Node) bool { return d != r.old && d.Reason() == policy.ReasonWaitMembers })
	}
	rig.Await(failoverTimeout, func() bool { return r.failedOver() || isInDoubt() })
	if isInDoubt() {
		r.note("agent resumed, because the lease record is in doubt")
		r.thaw(r.old.Cmd.Process.Pid)
		rig.Await(failoverTimeout, func() bool { return !isInDoubt() })
		r.forceFailover()
	}
	return nil
}

// revoke expires the session of the leader key: in half of the runs at an arbitrary time, otherwise in the middle of a
// renewal that is stretched by delayed responses.
func (r *run) revoke() error {
	key, err := r.c.Store.Get("leader")
	if err != nil {
		return err
	}
	if r.rng.IntN(2) == 0 {
		r.old.DCSProxy.SetFaults(faultproxy.Faults{ReplyDelay: 50 * time.Millisecond})
		defer r.old.DCSProxy.SetFaults(faultproxy.Faults{})
		before, _ := r.c.Store.Get("lease")
		if !rig.Await(failoverTimeout, func() bool {
			now, err := r.c.Store.Get("lease")
			return err == nil && now.Version != before.Version
		}) {
			return errors.New("the lease was not renewed")
		}
		r.note("session revoked during a renewal")
		rig.Sleep(context.Background(), rig.RandomDuration(r.rng, 0, 120*time.Millisecond)) // varies the timing of the fault
	}
	r.markFault()
	return r.c.Store.EndSession(key)
}

func sessionRevoked(r *run) error {
	if err := r.revoke(); err != nil {
		return err
	}
	r.forceFailover()
	return nil
}

// revokedAndCut expires the session early and cuts the link, so that the holder does not learn of it.
func revokedAndCut(r *run) error {
	if err := r.revoke(); err != nil {
		return err
	}
	rig.Sleep(context.Background(), rig.RandomDuration(r.rng, 0, loopWait/2)) // varies the timing of the fault
	r.old.DCSProxy.SetMode(faultproxy.BlackHole)
	return nil
}

// repliesLost lets requests reach the DCS but drops all responses.
func repliesLost(r *run) error {
	return r.faultyLink(func() { r.old.DCSProxy.SetMode(faultproxy.DropReplies) })
}

// someRepliesLost drops 30% of the response chunks, each with its connection.
func someRepliesLost(r *run) error {
	return r.faultyLink(func() { r.old.DCSProxy.SetFaults(faultproxy.Faults{ReplyLoss: 0.3}) })
}

func (r *run) faultyLink(begin func()) error {
	d := rig.RandomDuration(r.rng, ttl, 2*ttl)
	r.markFault()
	begin()
	rig.Await(d, r.failedOver)
	r.old.DCSProxy.SetFaults(faultproxy.Faults{})
	r.old.DCSProxy.SetMode(faultproxy.Pass)
	r.note("the link was degraded for %v", time.Since(r.fault).Round(time.Millisecond))
	if !r.failedOver() {
		r.forceFailover()
	}
	return nil
}
