package lease

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Lease is one node's state machine for acquiring, renewing and releasing the lease (rules R1 to R11). It performs no
// I/O and reads no clock. The caller passes the result of each DCS read to Observe, obtains a Step from Renew, Acquire,
// Release or DropOrphanLeaderKey, commits the step's transaction, and reports the outcome to RecordOutcome. The
// simulator runs the same code.
//
// All times are on one monotonic clock of this process. Lease is not safe for concurrent use: the HA loop owns it, so
// that a stalled loop stops renewing.
//
// Lease does not fence. The deadline that RecordOutcome returns is effective only because the guard enforces it, so the
// caller must pass it to the guard before relying on it.
type Lease struct {
	id Identity

	// The epoch of this process's guard. epochOpen is false once a release has been sent, because even a release
	// without a response may be applied later (rule R8).
	epoch         uint64
	epochOpen     bool
	deadline      time.Duration
	lastRenewedAt time.Duration // start of the last successful renewal
	writableAt    int64         // see SetWritableAt
	// ownLeaderKeyVersion is the version of the leader key that this process wrote in this epoch, or Absent. Only that
	// version counts as ours, because a delayed release of an earlier epoch can still delete any other (rule R6).
	ownLeaderKeyVersion dcs.Version
	ownLeaderKeySession string

	// The record as last read.
	hasObserved        bool     // at least one snapshot has been observed
	recordItem         dcs.Item // zero when absent
	record             Record
	recordErr          error
	erasedEpoch        uint64        // of the last readable record, once the key is absent or unreadable
	versionFirstSeenAt time.Duration // when this version, or the record's absence, was first observed (R4b, R4d)
	firstSeenVersion   dcs.Version   // the version that versionFirstSeenAt refers to
	epochFirstSeenAt   time.Duration // when the record's epoch was first observed
	leaderItem         dcs.Item      // zero when absent

	// revokedVersion is the version of the record whose holder can no longer acknowledge commits (R15), or Absent.
	revokedVersion dcs.Version

	paused           bool // the value of Record.Paused in the next renewal
	pinned           bool // the same for Record.Pinned
	mayAcquirePaused bool

	configuredTTL time.Duration
	predecessor   Revision // see SetLastSavedRevision
	evidence      NewestRecordEvidence

	// Failsafe mode (R12, R13); see failsafe.go.
	desiredList     *FailsafeList    // the desired list; nil leaves the list unchanged
	pendingRenewals []pendingRenewal // renewals with an unknown outcome that change the list or ttl
	failsafeEnabled bool             // failsafe mode is on, as last read
	listCopy        []string         // the copy of the list in the failsafe key
	votes           map[string]bool  // for the version last read
	mayRunPatroni   []string         // see SetPossiblePatroniMembers
	resumedFromMemo bool
}

// Identity identifies the node that a Lease acts for.
type Identity struct {
	Name  string // member name, the value of the leader key
	Nonce string // unique to one guard process
	// PreviousNonces lists the nonces of this node's previous guards, which have exited along with all of their processes.
	PreviousNonces []string
}

// NewLease returns the state of a process that holds no lease.
func NewLease(id Identity) *Lease { return &Lease{id: id} }

// ResumeEpoch restores the state that the guard holds for a previous agent process (rule R11). epoch and deadline must
// come from the guard, never from the record. open must be false if the deadline has passed.
func (l *Lease) ResumeEpoch(epoch uint64, open bool, deadline time.Duration) {
	l.epoch, l.epochOpen, l.deadline = epoch, open, deadline
	// The earlier process bound the leader key to a session that nothing renews any more, so the key must be written
	// again.
	l.ownLeaderKeyVersion, l.ownLeaderKeySession = dcs.Absent, ""
}

// SetConfiguredTTL records the configured ttl, for which a candidate waits if there is no record (R4d).
func (l *Lease) SetConfiguredTTL(ttl time.Duration) { l.configuredTTL = min(ttl, MaxTTL) }

// SetPaused sets whether future renewals mark the record as paused, which allows the guard to run without a deadline.
//
// The record is marked before the guard drops its deadline, and the guard has a deadline again before the mark is
// removed (see Step.Shorten). So whenever a guard may have no deadline, the newest record is
// marked. Such a record does not expire (but see SetPausedRecordExpires), because the holder's agent may be dead and never
// see the pause end.
func (l *Lease) SetPaused(on bool) { l.paused = on }

// SetWritableAt sets Record.WritableAt for future renewals.
func (l *Lease) SetWritableAt(at time.Time) { l.writableAt = at.UnixMilli() }

// SetPausedRecordExpires sets whether a paused record expires like any other. The caller enables it when an operator, who
// knows that the holder is gone, has named this node.
func (l *Lease) SetPausedRecordExpires(on bool) { l.mayAcquirePaused = on }

// SetLastSavedRevision records the newest revision that this member knows from its own disk. The next acquisition has a
// higher epoch, and supersedes it even if the DCS has no record.
func (l *Lease) SetLastSavedRevision(r Revision) { l.predecessor = r }

// Observe records the result of a DCS read and the time of its arrival. Reads must not overlap, and snapshots must be
// passed in the order in which their reads began.
func (l *Lease) Observe(snap dcs.Snapshot, arrived time.Duration) {
	item, _ := snap.Item(KeyLease)
	l.observeRecord(item, arrived)
	l.leaderItem, _ = snap.Item(KeyLeader)
}

func (l *Lease) observeRecord(item dcs.Item, arrived time.Duration) {
	if !l.hasObserved || item.Version != l.firstSeenVersion {
		l.versionFirstSeenAt, l.firstSeenVersion = arrived, item.Version
		l.votes = nil
	}
	// A renewal whose base version is gone has either been applied or never will be.
	l.pendingRenewals = slices.DeleteFunc(l.pendingRenewals, func(s pendingRenewal) bool { return s.ReplacedVersion != item.Version })
	before := l.record.Epoch
	l.setRecord(item)
	if !l.hasObserved || l.record.Epoch != before {
		l.epochFirstSeenAt = arrived
	}
	l.hasObserved = true
}

func (l *Lease) setRecord(item dcs.Item) {
	if l.hasObserved && item.Version == l.recordItem.Version && bytes.Equal(item.Value, l.recordItem.Value) {
		return
	}
	l.erasedEpoch = cmp.Or(l.record.Epoch, l.erasedEpoch)
	l.recordItem, l.record, l.recordErr = item, Record{}, nil
	if item.Version != dcs.Absent {
		l.record, l.recordErr = ParseRecord(item.Value)
	}
}

// Errors returned by the methods that create a Step, if the protocol forbids it. Nothing has been sent.
var (
	ErrNotHeld          = errors.New("this node does not hold the lease")
	ErrMayNotAcquire    = errors.New("the lease cannot be acquired")
	ErrForeignLeaderKey = errors.New("another member holds the leader key")
	ErrEpochNotClosed   = errors.New("cannot release the lease: the guard has not confirmed that the primary has stopped")
	ErrNotConfirmed     = errors.New("the synchronous standbys have not confirmed the restored lease record")
	ErrNotObserved      = errors.New("the DCS has not been read yet")
)

// stepKind identifies the operation of a Step.
type stepKind int

const (
	stepRenew stepKind = iota
	stepAcquire
	stepRelease
	stepDropOrphan
)

// Step is one transaction of the protocol. The caller may add conditions and operations on other keys to Txn.
type Step struct {
	Txn dcs.Txn
	// Sent is the time just before the first request of the sequence, including the session renewal. The deadline
	// counts from it, so that a slow response cannot extend the lease.
	Sent time.Duration
	// Shorten, if not 0, is a deadline that the guard must acknowledge before the transaction is sent. If the response
	// to a write with a lower ttl were lost, the holder would otherwise serve longer than candidates wait (rule R10).
	Shorten time.Duration
	// ChangesList indicates that the guard must have the new FailsafeMemo before the transaction is sent. The next
	// agent would otherwise request grants from a failsafe list that is no longer in effect (rule R11).
	ChangesList bool

	kind            stepKind
	record          Record
	session         string
	writesLeaderKey bool
}

// Renew returns the step that renews the lease (rule R1). The caller has just renewed session, and sent is the time just
// before that. The session's ttl must not be shorter than ttl, or the leader key could expire first and let a Patroni
// member take over. meta replaces the record's metadata unless it is nil.
//
// The transaction is conditional on both keys, so success proves that the leader key is ours. Either it has the version
// that this process wrote in this epoch, or the step writes it because it was absent or left from an earlier epoch or
// process of this node (R6, R11).
func (l *Lease) Renew(sent time.Duration, session string, ttl time.Duration, meta json.RawMessage) (Step, error) {
	if !l.hasObserved {
		return Step{}, ErrNotObserved
	}
	if err := l.checkMayWriteNextRecord(); err != nil {
		return Step{}, err
	}
	r := l.record
	old := time.Duration(r.TTL)
	pauseEnds := r.Paused && !l.paused // see SetPaused
	r.Paused = l.paused
	r.Pinned = l.pinned
	r.WritableAt = l.writableAt
	r.Counter++
	ttl = min(ttl, MaxTTL)
	r.TTL, r.Session = Seconds(ttl), session
	if meta != nil {
		r.Metadata = meta
	}
	next := l.nextFailsafeList()
	if len(next.Members) == 0 {
		next.Members = nil // matches the decoded form
	}
	r.Members, r.HasPatroni = next.Members, next.HasPatroni
	step := Step{Sent: sent, kind: stepRenew, record: r, session: session}
	if ttl < old || pauseEnds {
		step.Shorten = min(l.deadline, sent+Validity(min(ttl, old)))
	}
	if !l.leaderKeyIsOwnLastWrite(session) {
		if l.leaderItem.Version != dcs.Absent && !l.leaderKeyRewritable(session) {
			return Step{}, ErrForeignLeaderKey
		}
		step.writesLeaderKey = true
	}
	l.trackPendingRenewal(r)
	step.ChangesList = !next.Equal(l.record.FailsafeList())
	return step, step.buildTxn(l.recordItem.Version, l.leaderItem.Version, l.id.Name)
}

// checkMayWriteNextRecord returns an error unless this node may write the next record of its epoch. If the record was
// written back after the DCS had lost it, the synchronous standbys may have replaced this node in the meantime. A new
// write would make them reconnect to it, and two primaries could acknowledge commits (rules R15, R17).
func (l *Lease) checkMayWriteNextRecord() error {
	switch {
	case !l.epochOpen || !l.holdsRecord():
		return ErrNotHeld
	case l.record.IsRestored() && l.evidence == EvidenceNone:
		return ErrNotConfirmed
	}
	return nil
}

// NextStampTxn returns a transaction that gives the holder's record the next stamp, and so dates the writes that the caller
// adds to it. It does not extend the deadline. It pins the record, because the read lease may not fit another sync key (rule R18).
func (l *Lease) NextStampTxn() (dcs.Txn, error) {
	if err := l.checkMayWriteNextRecord(); err != nil {
		return dcs.Txn{}, err
	}
	step := Step{record: l.record}
	step.record.Counter++
	step.record.Pinned = true
	err := step.buildTxn(l.recordItem.Version, l.leaderItem.Version, l.id.Name)
	return step.Txn, err
}

// FailsafeMembers returns the failsafe list that the step writes, so that the caller can update its copy in the same
// transaction.
func (s Step) FailsafeMembers() []string { return s.record.Members }

// buildTxn builds the transaction: conditions on the versions of both keys, and the writes.
func (s *Step) buildTxn(lease, leader dcs.Version, name string) error {
	value, err := s.record.Encode()
	if err != nil {
		return fmt.Errorf("lease: cannot encode the record: %w", err)
	}
	s.Txn.If = []dcs.Cond{{Key: KeyLease, Version: lease}, {Key: KeyLeader, Version: leader}}
	s.Txn.Then = []dcs.Op{dcs.Put(KeyLease, value)}
	if s.writesLeaderKey {
		s.Txn.Then = append(s.Txn.Then, dcs.PutSession(KeyLeader, []byte(name), s.session))
	}
	return nil
}

// Epoch returns the epoch of the record that the step writes.
func (s *Step) Epoch() uint64 { return s.record.Epoch }

// SetMetadata replaces the metadata that the step writes. It must be called before the step is sent.
func (s *Step) SetMetadata(meta json.RawMessage) error {
	s.record.Metadata = meta
	return s.updateTxnRecord()
}

// updateTxnRecord updates the record in the transaction.
func (s *Step) updateTxnRecord() error {
	value, err := s.record.Encode()
	if err != nil {
		return fmt.Errorf("lease: cannot encode the record: %w", err)
	}
	i := slices.IndexFunc(s.Txn.Then, func(o dcs.Op) bool { return o.Key == KeyLease })
	s.Txn.Then[i].Value = value
	return nil
}

// MarkBootstrapFailed marks a release as the end of a failed bootstrap, and clears the metadata and the failsafe list.
func (s *Step) MarkBootstrapFailed() error {
	s.record.Void, s.record.Metadata, s.record.Members, s.record.HasPatroni = true, nil, nil, false
	return s.updateTxnRecord()
}

// MarkEpochClosed records that the guard has closed the epoch: none of its processes is running, and it never reopens.
func (l *Lease) MarkEpochClosed() { l.epochOpen = false }

// Release returns the step that releases the lease (rule R8). MarkEpochClosed must have been called, because another
// member may be promoted as soon as the step is applied. That can happen even after a timeout, so once the step is
// sent, the caller can only release again or acquire a new epoch.
func (l *Lease) Release(proof string, meta json.RawMessage) (Step, error) {
	if l.epochOpen {
		return Step{}, ErrEpochNotClosed
	}
	if !l.hasObserved {
		return Step{}, ErrNotObserved
	}
	if !l.NeedsRelease() {
		return Step{}, ErrNotHeld
	}
	r := l.record
	r.Counter++
	r.State, r.Proof = StateReleased, proof
	if meta != nil {
		r.Metadata = meta
	}
	if l.record.IsRestored() { // The DCS may still have forgotten a later holder, so the record stays marked as restored.
		r.RestoredAt = r.Stamp()
	}
	step := Step{kind: stepRelease, record: r}
	value, err := r.Encode()
	if err != nil {
		return Step{}, fmt.Errorf("lease: cannot encode the record: %w", err)
	}
	step.Txn.If = []dcs.Cond{{Key: KeyLease, Version: l.recordItem.Version}}
	step.Txn.Then = []dcs.Op{dcs.Put(KeyLease, value)}
	if l.ownLeaderKeyVersion != dcs.Absent && l.leaderItem.Version == l.ownLeaderKeyVersion {
		step.Txn.If = append(step.Txn.If, dcs.Cond{Key: KeyLeader, Version: l.ownLeaderKeyVersion})
		step.Txn.Then = append(step.Txn.Then, dcs.Delete(KeyLeader))
	}
	return step, nil
}

// DropOrphanLeaderKey returns the step that deletes a leader key that is bound to this node's session although the node
// does not hold the record. A delayed write can leave such a key. No other member may remove it, so the cluster would stay
// without a leader (rule R9).
func (l *Lease) DropOrphanLeaderKey(session string) (Step, error) {
	if !l.HasOrphanLeaderKey(session) {
		return Step{}, ErrForeignLeaderKey
	}
	return Step{kind: stepDropOrphan, Txn: dcs.Txn{
		If:   []dcs.Cond{{Key: KeyLeader, Version: l.leaderItem.Version}},
		Then: []dcs.Op{dcs.Delete(KeyLeader)},
	}}, nil
}

// RecordOutcome records the outcome of a step; result and err are the return values of Commit. It returns the new
// deadline until which the guard may run PostgreSQL as primary, or 0 if there is none to pass on.
//
// After a rejected or unknown outcome the old deadline stands, and the caller must read before the next step (R2, R3).
// A read never extends the deadline.
func (l *Lease) RecordOutcome(step Step, result dcs.Result, err error) (deadline time.Duration) {
	if step.kind == stepRelease {
		l.epochOpen = false // the epoch is over, whatever the outcome
	}
	if step.Shorten != 0 {
		l.deadline = min(l.deadline, step.Shorten) // the guard acknowledged it before the step was sent (R10)
	}
	if err != nil {
		return 0
	}
	if step.kind == stepDropOrphan {
		l.leaderItem, l.ownLeaderKeyVersion = dcs.Item{}, dcs.Absent
		return 0
	}
	value, _ := step.record.Encode()
	l.recordItem = dcs.Item{Key: KeyLease, Value: value, Version: result.Versions[KeyLease]}
	l.record, l.recordErr = step.record, nil
	l.pendingRenewals, l.votes = nil, nil // both refer to the version that was just replaced
	if step.writesLeaderKey {
		l.ownLeaderKeyVersion, l.ownLeaderKeySession = result.Versions[KeyLeader], step.session
		l.leaderItem = dcs.Item{Key: KeyLeader, Value: []byte(l.id.Name), Version: l.ownLeaderKeyVersion, Session: step.session}
	}
	switch step.kind {
	case stepRelease:
		if l.ownLeaderKeyVersion != dcs.Absent && l.leaderItem.Version == l.ownLeaderKeyVersion {
			l.leaderItem = dcs.Item{}
		}
		l.ownLeaderKeyVersion = dcs.Absent
		return 0
	case stepAcquire:
		l.epoch, l.epochOpen, l.deadline = step.record.Epoch, true, 0
	}
	l.lastRenewedAt = step.Sent
	// This is never less than the deadline from an earlier renewal or grant round: those were sent earlier, and Shorten
	// has already accounted for a lower ttl. The unlimited deadline that a resumed guard held during a pause ends here.
	l.deadline = step.Sent + Validity(time.Duration(step.record.TTL))
	return l.deadline
}
