package check

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/diagnose/forecast"
	"github.com/pgregent/pgregent/internal/format/actionkind"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/problem"
)

// isDCSOutage reports whether neither this host nor any member that responded can read the DCS.
func (e *evaluation) isDCSOutage() bool {
	if e.Copy != nil {
		return e.Copy.Stale
	}
	return e.DCSErr != nil && slices.ContainsFunc(e.Members,
		func(m Member) bool { return m.agentStatus().DCSReadError != "" })
}

func (e *evaluation) checkDCS() {
	remedy := e.dcsRemedy()
	report := func(severity Severity, format string, args ...any) {
		e.addProblem(severity, "", problem.Problem{Code: problemcode.DCSUnreachable, Cause: fmt.Sprintf(format, args...), Action: remedy})
	}
	switch {
	case e.isDCSOutage() && e.ThroughMembers && e.DCSErr != nil:
		cause := e.DCSErr.Error() // If the members wait for the DCS too, it is only a timeout.
		if i := slices.IndexFunc(e.Members, func(m Member) bool { return m.agentStatus().DCSReadError != "" }); i >= 0 {
			cause = "no member could read the DCS: " + e.Members[i].agentStatus().DCSReadError
		}
		report(Critical, "%s", cause)
	case e.isDCSOutage():
		report(Critical, "neither this host nor the members can read the DCS: %v", e.DCSErr)
	case e.Copy != nil && e.ThroughMembers:
		report(severityOf(problemcode.DCSUnreachable), "the check used the copy on %s: %v", e.Copy.By, e.DCSErr)
	case e.Copy != nil:
		report(severityOf(problemcode.DCSUnreachable), "this host cannot read the DCS, so the check used the copy on %s: %v", e.Copy.By, e.DCSErr)
	case e.DCSErr != nil && e.ThroughMembers: // No member responds, so nothing is known about the DCS.
		e.addFinding(problemcode.CheckFailed, "", fmt.Sprintf("no member provided the state of the cluster: %v", e.DCSErr),
			"check the members' URLs, their agents and the network")
	case e.DCSErr != nil:
		remedy.After += "; or pass the configuration file of a running member with -c"
		report(Unknown, "this host cannot read the DCS, and no member provided a copy: %v", e.DCSErr)
	case len(e.Snapshot.Items) == 0 && slices.ContainsFunc(e.Members, e.waitsForCluster): // checkAgent reports why.
	case len(e.Snapshot.Items) == 0:
		e.addFinding(problemcode.ClusterNotFound, "", fmt.Sprintf("the DCS has no keys for cluster %q", e.Cluster),
			"check scope and namespace in the configuration, or start the members")
	case e.DCSLatency > e.clusterState.Config.RetryTimeout/2 && e.clusterState.Config.RetryTimeout > 0:
		e.addFinding(problemcode.DCSSlow, "",
			fmt.Sprintf("reading the DCS took %v, more than half of retry_timeout (%v), so lease renewals may time out",
				e.DCSLatency.Round(time.Millisecond), e.clusterState.Config.RetryTimeout),
			"check the disks, load and network of the DCS servers")
	}
}

// checkDCSVoters reports an embedded DCS that has lost a vote, or that has none to spare.
func (e *evaluation) checkDCSVoters() {
	voters := cluster.ReadDCSVoters(e.Snapshot)
	for _, name := range voters.Unreachable {
		remedy := problem.Action{Kind: actionkind.StartMember,
			After: "; if it or its disk is lost, run `pgregent member remove " + name + "`, which needs a quorum"}
		if !e.isDown(name) {
			remedy = problem.Advice("its agent is running, so check its etcd.log and the network to its etcd ports; " +
				"if pgregent-etcd hangs, send it SIGKILL, and the agent restarts it")
		}
		cause := "the embedded DCS on " + name + " is unreachable, so it does not count toward the majority"
		if reason := e.peerCertificateRejection(name); reason != "" {
			cause = "the embedded DCS on " + name + " is running, but does not count toward the majority, because " + reason
			remedy = problem.Advice("check the clock of " + name + ", and replace its certificate as the log of its agent says")
		}
		e.addAction(problemcode.DCSVoterUnreachable, name, cause, remedy)
	}
	if e.dcsToleratesNoVoterLoss() && !e.isDCSOutage() { // The last copy may predate a member's vote.
		e.addAction(problemcode.DCSTooFewVoters, "",
			"the embedded DCS stops if "+strings.Join(voters.Names, " or ")+" fails, and writes then need an operator",
			problem.Action{Kind: actionkind.AddMember, After: ", or a witness, until the DCS runs on three machines"})
	}
}

// peerCertificateRejection returns why a member's probe has rejected the certificate of a voter's etcd, or "".
func (e *evaluation) peerCertificateRejection(voter string) string {
	for _, m := range e.Members {
		for _, r := range m.Probes.Results {
			if r.Kind == api.ProbeDCSPeer && r.Target == voter && r.CertificateRejected {
				return r.Error
			}
		}
	}
	return ""
}

// dcsToleratesNoVoterLoss reports whether a cluster of several machines has an embedded DCS that needs all its votes.
func (e *evaluation) dcsToleratesNoVoterLoss() bool {
	voters := cluster.ReadDCSVoters(e.Snapshot)
	return voters.Embedded() && len(voters.Names) < 3 && len(forecast.MemberAndVoterNames(e.Snapshot)) > 1
}

// EmbeddedDCSRemedy is the remedy for an embedded DCS that cannot be read for an unknown reason. It does not name
// `pgregent dcs recover`, which creates a second primary if the other machines are running.
const EmbeddedDCSRemedy = "start the machines of the embedded DCS that are down; if they are running, check the network between " +
	"them, name resolution and their disks"

// dcsRemedy returns the remedy for a DCS that this host cannot read.
func (e *evaluation) dcsRemedy() problem.Action {
	voters := cluster.ReadDCSVoters(e.Snapshot)
	isOutage := e.Copy != nil && e.Copy.Stale
	switch {
	case e.Copy == nil && e.EmbeddedDCS:
		return problem.Advice(EmbeddedDCSRemedy + "; if most of them are lost for good, see /usr/share/doc/pgregent/docs/tasks/embedded-dcs.md")
	case !isOutage || !voters.Embedded():
		return problem.Action{Kind: actionkind.RestoreDCS,
			Before: "if the DCS refuses access, restore the credentials or the permission that the cause names; otherwise ",
			After:  ", and check the network and the DCS section of the configuration"}
	}
	others := slices.DeleteFunc(e.machines(), func(name string) bool { return name == e.Copy.By })
	switch {
	case len(others) == 0:
		return problem.Advice("read the log of the embedded etcd on " + e.Copy.By)
	case slices.ContainsFunc(others, func(name string) bool { return !e.mayBeOff(name) }):
		return problem.Advice(EmbeddedDCSRemedy)
	}
	// A member cannot distinguish lost machines from a partition, so the text states the condition.
	return problem.Advice(fmt.Sprintf("start %s, or repair the network; only if all other machines are off for good, run "+
		"`pgregent dcs recover --lost %s` on %s", strings.Join(others, " and "), strings.Join(others, ","), e.Copy.By))
}

// machines returns the sorted names of all members and voters, including members whose keys have expired.
func (e *evaluation) machines() []string {
	names := forecast.MemberAndVoterNames(e.Snapshot)
	names = append(names, cluster.MemberNames(e.clusterState.KnownMembers(true))...)
	slices.Sort(names)
	return slices.Compact(names)
}

// mayBeOff reports whether nothing shows that a machine is running. A name that cannot be resolved says nothing about its machine.
func (e *evaluation) mayBeOff(name string) bool {
	m, _ := e.respondingMember(name)
	_, isUnresolved := errors.AsType[*net.DNSError](m.Err)
	return e.isDown(name) && !isUnresolved
}

// isPartOfLostMajority reports whether the finding is about a machine that is down, and so many are that the embedded DCS has no
// majority. Witnesses count as running, because nothing is known about them without the DCS.
func (e *evaluation) isPartOfLostMajority(f Finding) bool {
	voters := cluster.ReadDCSVoters(e.Snapshot)
	running := slices.DeleteFunc(slices.Clone(voters.Names), func(name string) bool {
		m, _ := e.respondingMember(name)
		return m.Err != nil && e.mayBeOff(name)
	})
	return e.isDCSOutage() && e.mayBeOff(f.Member) && voters.Embedded() && len(running) < voters.Majority()
}
