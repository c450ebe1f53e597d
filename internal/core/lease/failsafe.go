package lease

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Stamp orders the writes of the lease record by epoch and then by counter. Every acquisition and renewal has a higher
// stamp than the previous write.
type Stamp struct {
	Epoch   uint64 `json:"epoch"`
	Counter uint64 `json:"counter"`
}

// Compare returns a negative number if s is older than o, a positive number if it is newer, and 0 otherwise.
func (s Stamp) Compare(o Stamp) int {
	return cmp.Or(cmp.Compare(s.Epoch, o.Epoch), cmp.Compare(s.Counter, o.Counter))
}

func (s Stamp) String() string { return fmt.Sprintf("%d.%d", s.Epoch, s.Counter) }

func maxStamp(a, b Stamp) Stamp {
	if a.Compare(b) >= 0 {
		return a
	}
	return b
}

// FailsafeList returns the record's failsafe list (rule R12).
func (r Record) FailsafeList() FailsafeList { return FailsafeList{r.Members, r.HasPatroni} }

// pendingRenewal is a renewal with an unknown outcome that may have changed the failsafe list or lowered the ttl.
type pendingRenewal struct {
	// ReplacedVersion is the version that the renewal replaces. Once that is gone, the renewal has been applied or
	// never will be.
	ReplacedVersion dcs.Version   `json:"replaced_version"`
	List            FailsafeList  `json:"list"`
	TTL             time.Duration `json:"ttl"`
}

// SetDesiredFailsafeList sets the desired failsafe list. Each renewal moves the list toward it by one member, and
// nothing else changes the list. After a larger change, the holder and a candidate could each find a quorum in a
// different list (rule R12). Until the first call, the list stays unchanged.
func (l *Lease) SetDesiredFailsafeList(want FailsafeList) {
	slices.Sort(want.Members)
	want.Members = slices.Compact(want.Members)
	want.HasPatroni = want.HasPatroni && len(want.Members) > 0
	l.desiredList = &want
}

// SetPossiblePatroniMembers sets the members that may run Patroni and may acquire the leader key. A Patroni member asks
// for no votes, so the grants of other members do not stop it. The holder therefore needs a grant from each of these
// members, whatever the record says. Only pgregent gives grants, so a grant settles the doubt (R12).
func (l *Lease) SetPossiblePatroniMembers(members []string) { l.mayRunPatroni = members }

// PossiblePatroniMembers returns the members whose grants the holder needs in addition to a quorum; see
// SetPossiblePatroniMembers. It returns nil if the epoch is closed.
func (l *Lease) PossiblePatroniMembers() []string {
	if !l.epochOpen {
		return nil
	}
	return l.mayRunPatroni
}

// GrantsSuspended reports whether a Patroni member keeps the holder from running on grants (R12). Patroni's consent to
// POST /failsafe is no substitute for a grant: Patroni forgets it in a restart, and then acquires the leader key.
//
// The suspension begins as soon as the holder wants to mark the list, and lasts while a marked list may be in the record.
func (l *Lease) GrantsSuspended() bool {
	lists, _ := l.possibleFailsafeLists()
	if l.epochOpen && l.desiredList != nil {
		lists = append(lists, *l.desiredList)
	}
	return slices.ContainsFunc(lists, func(list FailsafeList) bool { return list.HasPatroni })
}

// GrantsNeeded returns the least number of grants, including its own, that the holder needs to continue without the
// DCS. Only the holder knows who may run Patroni, so other members get the quorum of the list.
func (l *Lease) GrantsNeeded() int {
	list := l.record.FailsafeList()
	if !l.epochOpen || len(list.Members) == 0 {
		return list.GrantQuorum()
	}
	r := GrantRound{lists: []FailsafeList{list}, mayRunPatroni: l.mayRunPatroni, grants: map[string]bool{l.id.Name: true}}
	return 1 + r.MissingGrants()
}

// FailsafeListConverged reports whether the record has the desired list and no change has an unknown outcome.
func (l *Lease) FailsafeListConverged() bool {
	return len(l.pendingRenewals) == 0 && (l.desiredList == nil || l.record.FailsafeList().Equal(*l.desiredList))
}

// nextFailsafeList returns the list that the next renewal writes.
func (l *Lease) nextFailsafeList() FailsafeList {
	if l.desiredList == nil {
		return l.record.FailsafeList()
	}
	return l.record.FailsafeList().stepToward(*l.desiredList, l.id.Name)
}

// trackPendingRenewal records the list and ttl that a renewal about to be sent may put into effect.
func (l *Lease) trackPendingRenewal(r Record) {
	if !r.FailsafeList().Equal(l.record.FailsafeList()) || r.TTL < l.record.TTL {
		l.pendingRenewals = append(l.pendingRenewals, pendingRenewal{l.recordItem.Version, r.FailsafeList(), time.Duration(r.TTL)})
	}
}

// possibleFailsafeLists returns all lists that may be in effect as far as the holder knows, and the shortest such ttl.
// After a renewal with an unknown outcome, a candidate may be collecting votes in either the old or the new list, so
// the holder needs a quorum of grants in both (rule R12).
func (l *Lease) possibleFailsafeLists() (lists []FailsafeList, ttl time.Duration) {
	lists, ttl = []FailsafeList{l.record.FailsafeList()}, time.Duration(l.record.TTL)
	for _, s := range l.pendingRenewals {
		lists, ttl = append(lists, s.List), min(ttl, s.TTL)
	}
	return lists, ttl
}

// GrantRequest asks a member for a failsafe grant: its promise not to let another member acquire the lease for a while.
type GrantRequest struct {
	Holder string  // member name, for messages
	Nonce  string  // identifies the holder's guard
	Stamp  Stamp   // the newest write of this epoch that is known to have been applied
	TTL    Seconds // duration of the grant, on the granting member's clock
}

// VoteRequest asks a member for a vote: its confirmation that it has no active grant, and will give none to the holder
// that the candidate is about to replace.
type VoteRequest struct {
	Candidate string
	Stamp     Stamp   // the version of the record that will be replaced
	TTL       Seconds // how long the candidate has to wait for the lease to expire; 0 if unknown
}

// GrantRound is one round of grant requests. The caller owns it until FinishGrantRound. It is not safe for concurrent
// use.
type GrantRound struct {
	Sent    time.Duration // the time just before the first request
	Epoch   uint64        // the open epoch
	Request GrantRequest
	// Members are the members to ask: those of every list that may be in effect and those that may run Patroni, except
	// the holder.
	Members []string

	lists         []FailsafeList
	mayRunPatroni []string
	grants        map[string]bool
}

// ErrNotRenewed indicates that this process has not yet successfully written the record in the current epoch.
var ErrNotRenewed = errors.New("this process has not renewed the lease yet")

// ErrNoFailsafeList indicates that the record has no failsafe list, so grants have no effect.
var ErrNoFailsafeList = errors.New("the lease record has no failsafe member list")

// ErrGrantsSuspended indicates that the cluster has a Patroni member; see GrantsSuspended.
var ErrGrantsSuspended = errors.New("failsafe grants are suspended while a member runs Patroni")

// StartGrantRound starts a round of grant requests (R12). sent is the current time, before any request is sent, and ttl
// is the maximum duration of a grant.
//
// The epoch must be open, and the last known record must be this node's. This process must also have written the record
// or resumed from a FailsafeMemo, because an earlier process may have sent a renewal with another list that is still in
// flight.
func (l *Lease) StartGrantRound(sent, ttl time.Duration) (*GrantRound, error) {
	if !l.hasObserved {
		return nil, ErrNotObserved
	}
	if !l.epochOpen || !l.holdsRecord() {
		return nil, ErrNotHeld
	}
	if !l.knowsPendingRenewals() {
		return nil, ErrNotRenewed
	}
	if l.GrantsSuspended() {
		return nil, ErrGrantsSuspended
	}
	lists, least := l.possibleFailsafeLists()
	r := &GrantRound{
		Sent: sent, Epoch: l.epoch, lists: lists, mayRunPatroni: l.mayRunPatroni,
		grants: map[string]bool{l.id.Name: true},
		Request: GrantRequest{Holder: l.id.Name, Nonce: l.id.Nonce, Stamp: l.record.Stamp(),
			TTL: Seconds(min(ttl, least))},
	}
	if slices.ContainsFunc(lists, func(list FailsafeList) bool { return len(list.Members) == 0 }) {
		return nil, ErrNoFailsafeList
	}
	r.Members = slices.DeleteFunc(r.participants(), func(m string) bool { return m == l.id.Name })
	return r, nil
}

// participants returns the members whose grants matter in this round, in ascending order.
func (r *GrantRound) participants() []string {
	all := slices.Clone(r.mayRunPatroni)
	for _, list := range r.lists {
		all = append(all, list.Members...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// AddGrant records a member's grant (R12).
func (r *GrantRound) AddGrant(member string) { r.grants[member] = true }

// HasQuorum reports whether the round has a quorum of grants in every list that may be in effect, and a grant from
// every member that may run Patroni.
func (r *GrantRound) HasQuorum() bool { return r.MissingGrants() == 0 }

// MissingGrants returns the least number of further grants that the round needs.
func (r *GrantRound) MissingGrants() int { return r.missingGrants(r.lists, r.mayRunPatroni) }

func (r *GrantRound) missingGrants(lists []FailsafeList, mayRunPatroni []string) int {
	required := r.withoutGrant(mayRunPatroni)
	n := len(required)
	for _, list := range lists {
		granted := len(list.Members) - len(r.withoutGrant(list.Members))
		// A member that is not in the list does not count toward its quorum.
		unlisted := slices.DeleteFunc(slices.Clone(required), list.Has)
		n = max(n, list.GrantQuorum()-granted+len(unlisted))
	}
	return n
}

// withoutGrant returns those of the members that have given no grant.
func (r *GrantRound) withoutGrant(members []string) []string {
	return slices.DeleteFunc(slices.Clone(members), func(m string) bool { return r.grants[m] })
}

// GrantingMembers returns the members that gave a grant, including the holder.
func (r *GrantRound) GrantingMembers() []string {
	return slices.DeleteFunc(r.participants(), func(m string) bool { return !r.grants[m] })
}

// MembersWithoutGrant returns the members that have given no grant so far.
func (r *GrantRound) MembersWithoutGrant() []string { return r.withoutGrant(r.participants()) }

// FinishGrantRound extends the deadline to Sent + Validity(ttl) if the round has a quorum. It never shortens the
// deadline. It returns the deadline to pass to the guard, or 0 if there is no extension.
//
// Safety: Sent precedes the first request, so every grant lasts longer on its member's clock than the deadline does on
// this one. A candidate needs votes from members without an active grant, so it cannot acquire the lease before that
// deadline (rules R12, R13). The quorum is required in the lists from the start of the round and in the current ones,
// because a list sent meanwhile may already be in the record.
func (l *Lease) FinishGrantRound(r *GrantRound) (deadline time.Duration) {
	isCurrentRound := r.Epoch == l.epoch && r.Request.Nonce == l.id.Nonce
	if !l.epochOpen || !l.holdsRecord() || !isCurrentRound {
		return 0
	}
	lists, ttl := l.possibleFailsafeLists()
	if !r.HasQuorum() || r.missingGrants(lists, l.mayRunPatroni) > 0 || l.GrantsSuspended() {
		return 0
	}
	until := r.Sent + Validity(min(ttl, time.Duration(r.Request.TTL)))
	if until <= l.deadline {
		return 0
	}
	l.deadline = until
	return until
}

// SetFailsafe records whether failsafe mode is on in the configuration. If it is off, a candidate needs no votes; that
// is how an operator declares the holder dead. Members then stop giving grants, and the wait for the lease to expire
// starts again. Otherwise a candidate could acquire the lease while a grant from just before the change still lasts.
func (l *Lease) SetFailsafe(on bool, now time.Duration) {
	if l.failsafeEnabled && !on {
		l.versionFirstSeenAt = now
	}
	l.failsafeEnabled = on
}

// SetFallbackVoters records the members in the copy of the failsafe list. They vote on the acquisition of an absent or
// unreadable record (R4d, R13).
func (l *Lease) SetFallbackVoters(members []string) {
	l.listCopy = slices.Sorted(slices.Values(members))
}

// Ballot describes the votes that a candidate needs to replace the last read version of the record. Without them, the
// holder could still be running on grants (rule R13).
type Ballot struct {
	Version dcs.Version
	Request VoteRequest
	Members []string // the members to ask, including this node
	Have    []string // the members that voted for this version, sorted
	Need    int      // votes required
	Missing string   // why the votes are insufficient; empty if they suffice
}

// Ballot returns the ballot and whether the acquisition requires one. It does not if the holder is known to have stopped,
// the cluster is new, there is no list, or failsafe mode is off.
func (l *Lease) Ballot(fresh bool) (Ballot, bool) {
	b := Ballot{Version: l.recordItem.Version,
		Request: VoteRequest{Candidate: l.id.Name, Stamp: l.record.Stamp(), TTL: l.record.TTL}}
	list := l.record.FailsafeList()
	isNewCluster := fresh && l.recordItem.Version == dcs.Absent
	switch {
	case !l.failsafeEnabled, !l.hasObserved, isNewCluster, l.evidence == EvidenceUnanimous:
		return Ballot{}, false
	case l.recordItem.Version == dcs.Absent || l.recordErr != nil:
		// Without a record, the members in the failsafe key vote. That key does not say whether the list is marked,
		// so the larger quorum of votes applies. The holder is unknown too, so the voters promise to refuse grants for
		// every epoch that this node knows. A member that knows a later epoch does not vote.
		b.Request.Stamp = Stamp{l.highestEpoch(), math.MaxUint64}
		b.Request.TTL = Seconds(l.configuredTTL)
		list = FailsafeList{Members: l.listCopy}
	case l.record.State == StateReleased, l.record.Nonce == l.id.Nonce, len(list.Members) == 0:
		return Ballot{}, false
	}
	l.tallyVotes(&b, list)
	return b, true
}

func (l *Lease) tallyVotes(b *Ballot, list FailsafeList) {
	b.Members = slices.Clone(list.Members)
	b.Need = list.VoteQuorum()
	for _, m := range list.Members {
		if l.votes[m] {
			b.Have = append(b.Have, m)
		}
	}
	// Safety: a quorum of votes overlaps every quorum of grants, whoever the candidate is. That does not hold for a list with
	// a Patroni member, whose quorum is one vote, and without a record the list may be outdated.
	needsOwnVote := list.Has(l.id.Name) || list.HasPatroni || l.recordItem.Version == dcs.Absent || l.recordErr != nil
	switch {
	case len(list.Members) == 0:
		b.Missing = "the failsafe member list is unknown"
	case needsOwnVote && !list.Has(l.id.Name):
		b.Missing = fmt.Sprintf("this node is not in the failsafe member list (%s)", strings.Join(b.Members, ", "))
	case len(b.Have) < b.Need || needsOwnVote && !l.votes[l.id.Name]:
		b.Missing = fmt.Sprintf("only %d of %d required votes from %v", len(b.Have), b.Need, list)
	}
}

// DiscardVotes begins a new round of votes. Those of different rounds must not be combined; see VoteWindow.
func (l *Lease) DiscardVotes() { l.votes = nil }

// AddVotes records votes for a version of the record. They are ignored unless that is the version last read.
func (l *Lease) AddVotes(version dcs.Version, members ...string) {
	if !l.hasObserved || version != l.recordItem.Version {
		return
	}
	for _, m := range members {
		if l.votes == nil {
			l.votes = map[string]bool{}
		}
		l.votes[m] = true
	}
}

// addVoteRequirement adds the need for votes to an acquisition that relies on the expiry of the lease. In failsafe mode, the
// expiry does not prove that the holder has stopped (rule R13).
func (l *Lease) addVoteRequirement(t AcquireCheck, fresh bool) AcquireCheck {
	b, needed := l.Ballot(fresh)
	if !t.Allowed || !needed {
		return t
	}
	if b.Missing != "" {
		return AcquireCheck{NeedVotes: true, Why: b.Missing}
	}
	t.Why = fmt.Sprintf("%s; failsafe votes from %s", t.Why, strings.Join(b.Have, ", "))
	return t
}
