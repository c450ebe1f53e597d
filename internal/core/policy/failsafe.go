package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/dynconfig"
	"github.com/pgregent/pgregent/problem"
)

// Failsafe is a node's view of failsafe mode. In this mode a leader that cannot reach the DCS keeps running on grants
// from the other members. A grant is a promise not to let another member acquire the lease for one ttl. A candidate
// therefore needs their votes to acquire an expired lease.
type Failsafe struct {
	List []string // the members that give grants and votes; if empty, grants are void and no votes are needed
	// Suspended reports that the cluster has a Patroni member, so the lease holder cannot run on grants.
	Suspended bool

	// State of the lease holder.
	ListPending  bool          // the list in the record differs from the desired list
	RoundActive  bool          // a round of grant requests is in progress
	SinceRound   time.Duration // time since the last round began; undefined before the epoch's first round
	Granted      []string      // the members that gave a grant in the last round
	NotGranted   []string      // the members that did not
	GrantsNeeded int           // number of grants required, including the holder's own
	Extended     bool          // the last round extended the deadline, and no renewal has succeeded since

	// State of a member that gives grants.
	GrantedTo        string // the leader that holds this node's grant, if any
	GrantRemaining   time.Duration
	GrantedToPatroni bool // the grant went to a Patroni leader; no rule allows an acquisition while it lasts
	VoterStateLost   bool // this member lost its voter state, so it gives no grants

	// State of a candidate. Lease.AcquireDetail describes missing votes.
	Voters           []string      // the members that vote on an acquisition; empty if no votes are needed
	Voting           bool          // vote requests are in progress
	SinceVoteRequest time.Duration // time since votes were last requested
	Polled           bool          // all voters have been asked about the current version of the record
	Refused          []Refusal     // the reasons of the members that did not vote, sorted by name
}

// Refusal is a member's reason for refusing a vote or a grant.
type Refusal struct{ Member, Why string }

// voteInterval is the time between two rounds of vote requests.
const voteInterval = 500 * time.Millisecond

// whyCannotWinVotes returns why a member cannot acquire the lease while votes are required. As in Patroni, a candidate
// must be in the failsafe list, unless it stands in. If the other members deferred to one that is not, none would take over.
func whyCannotWinVotes(v View, c Config, member string) Cause {
	f := v.Failsafe
	if len(f.Voters) == 0 || slices.Contains(f.Voters, member) || IsStandIn(v, c, member) {
		return noCause
	}
	return causef("it is not in the failsafe member list (%s), and the previous leader may still be running "+
		"in failsafe mode", strings.Join(f.Voters, ", "))
}

// mayLackVotes reports whether a member may be unable to acquire the lease because it is not in the failsafe list. This
// node may know that no votes are needed, because every member has confirmed the lease record (rule R17). A member that
// has lost its saved state cannot know that, and keeps waiting for votes that it cannot get.
func mayLackVotes(v View, member string) bool {
	list := v.Failsafe.List
	return v.Lease.Held && len(list) > 0 && !slices.Contains(list, member)
}

// FailsafeRemovalDelay returns how long the DCS must have been reachable before the leader removes a member without a
// member key from the failsafe list. A DCS outage expires all sessions, and members restore their keys in their next HA
// cycle. If the list shrank to the leader alone in that time and the leader then failed, no member could replace it.
func FailsafeRemovalDelay(d dynconfig.Dynamic) time.Duration { return 2*d.LoopWait + time.Second }

// FailsafeListLeader describes the leader for which FailsafeList computes the list.
type FailsafeListLeader struct {
	Self           string
	VoterStateLost bool          // the leader lost its voter state
	List           []string      // the list in the record; see FailsafeRemovalDelay
	HasPatroni     bool          // List is marked as containing a Patroni member
	ReachableFor   time.Duration // how long the DCS has been reachable
}

// FailsafeList returns the failsafe list that the leader should publish: itself and every member that has a member key
// and can give grants or runs Patroni. The list is empty if failsafe mode is off. Patroni members are listed because
// Patroni promotes only members that are in the failsafe key, which mirrors the list.
//
// A member that stops gracefully leaves the list at once, although its key remains until its session expires.
// So does a member whose disk has failed, because its agent could not start again.
//
// A leader that has lost its saved grants and votes also leaves the list, because it might break a promise that it has
// forgotten. It can rejoin after reading a record that does not list it.
func FailsafeList(c cluster.Cluster, d dynconfig.Dynamic, h FailsafeListLeader) (members []string, hasPatroni bool) {
	if !d.FailsafeMode {
		return nil, false
	}
	if !h.VoterStateLost {
		members = []string{h.Self}
	}
	for _, name := range h.List {
		if _, ok := c.Member(name); !ok && name != h.Self && h.ReachableFor < FailsafeRemovalDelay(d) {
			members, hasPatroni = append(members, name), hasPatroni || h.HasPatroni
		}
	}
	self := h.Self
	for i := range c.Members {
		m := &c.Members[i]
		canGrant := m.APIURL != "" && !m.NoVote
		leaving := m.Stopping || m.DiskFailed
		if m.Name == self || !canGrant || leaving {
			continue
		}
		members = append(members, m.Name)
		hasPatroni = hasPatroni || m.Pgregent == ""
	}
	slices.Sort(members)
	return members, hasPatroni
}

// FailsafeURLs returns the value of the failsafe key for a list: the API URL of each member. A member whose key is gone
// keeps its previous URL.
func FailsafeURLs(c cluster.Cluster, members []string, self, url string) map[string]string {
	urls := map[string]string{}
	for _, name := range members {
		m, ok := c.Member(name)
		switch {
		case name == self:
			urls[name] = url
		case ok:
			urls[name] = m.APIURL
		default:
			urls[name] = c.Failsafe.Members[name]
		}
	}
	return urls
}

// followFailsafeLeader follows the leader that holds this node's failsafe grant. That leader runs without the DCS, so
// its key may be gone. A release of the lease ends this, unless the grant went to a Patroni leader, which does not use the
// lease.
func followFailsafeLeader(v View, c Config) (Decision, bool) {
	f, l := v.Failsafe, v.Lease
	hasGrantee := f.GrantedTo != "" && f.GrantedTo != v.Self.Name
	wasReplaced := l.Held && l.Holder != f.GrantedTo // Its synchronous standbys have promoted one of themselves.
	hasEnded := (l.Acquirable || wasReplaced) && !f.GrantedToPatroni
	if !hasGrantee || hasEnded {
		return Decision{}, false
	}
	leader := f.GrantedTo
	v.Cluster.Leader.Name = leader
	d := decideAsFollower(v, c)
	if d.Service == ServiceReplica {
		// A cluster whose leader cannot reach the DCS is not steady, and must not continue a rolling restart.
		d.Reason, d.Service = ReasonFailsafeGranted, ServiceNone
	}
	d.Detail = fmt.Sprintf("%s is the leader in failsafe mode (this node's grant expires in %v); %s",
		leader, roundForDisplay(f.GrantRemaining), d.Detail)
	d.Wake = MinWakeInterval(d.Wake, max(f.GrantRemaining, 5*time.Millisecond))
	return d, true
}

// requestVotes requests votes from the failsafe list for this node, the best candidate. If they are refused, the
// decision includes the remedy for the operator.
func requestVotes(v View) Decision {
	f := v.Failsafe
	d := Decision{Reason: ReasonNoLeader, Detail: "no leader; requesting failsafe votes", Wake: voteInterval, awaitsVotes: true}
	d.RequestVotes = !f.Voting && (!f.Polled || f.SinceVoteRequest >= voteInterval)
	if !f.Polled {
		return d
	}
	d.Reason, d.Detail = ReasonWaitVotes, "this node lacks the failsafe votes to become the leader: "+v.Lease.AcquireDetail
	condition := v.Lease.Holder + " is down"
	if v.Lease.Holder == "" || v.Lease.Holder == v.Self.Name {
		condition = "none of them is running as primary"
	}
	if len(f.Refused) > 0 {
		d.Detail += " (" + f.describeRefusals() + ")"
	}
	return d.BlockedBy(Blocker{Cause(d.Detail), problem.Advice("start the missing members, or set failsafe_mode to false if you are " +
		"certain that " + condition + " (otherwise there will be two primaries)")})
}

// describeRefusals lists why members have refused their votes.
func (f Failsafe) describeRefusals() string {
	refusals := make([]string, len(f.Refused))
	for i, r := range f.Refused {
		refusals[i] = r.Member + ": " + r.Why
	}
	return strings.Join(refusals, "; ")
}
