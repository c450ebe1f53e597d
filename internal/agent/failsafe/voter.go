package failsafe

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Voter handles grant, vote and Patroni failsafe requests (lease rules R12 to R14). It is safe for concurrent use and
// independent of the loop, which may be blocked on the DCS. The loop passes its state in atomic flags, which err on the
// side of refusing.
//
// mu is held during disk writes, so the loop never acquires it (invariant I21). The loop reads savedState, and its
// writes run in the background.
type Voter struct {
	disk  component.Disk
	scope string
	clock interface{ Now() time.Duration }
	// runInBackground runs a write on behalf of the loop without blocking it.
	runInBackground func(func())
	log             *slog.Logger

	mu       sync.Mutex
	voter    *lease.Voter
	systemID string // the system identifier that the state belongs to, if known

	savedState       atomic.Pointer[lease.Voter] // the last saved state; immutable
	observedSystemID atomic.Pointer[string]

	// Set by the loop.
	failsafeEnabled  atomic.Bool  // failsafe mode is on, as last read
	patroniLeaderTTL atomic.Int64 // how long an accepted Patroni leader is not challenged
	epochClosed      atomic.Bool  // the guard's epoch is certainly closed
	isPrimary        atomic.Bool  // PostgreSQL runs as primary here
	hasOwnData       atomic.Bool  // the data directory has data that was not restored from a backup
	mayBeReplacement atomic.Bool  // see voterFile
	replacementSaved atomic.Bool  // mayBeReplacement is on disk, or is being written
	lsn              atomic.Uint64
	acquiring        atomic.Bool // an acquisition is in progress
	joining          atomic.Bool

	patroniRequestsInFlight atomic.Int32 // number of HandlePatroniRequest calls in progress
}

// voterFile is the voter's persistent state.
type voterFile struct {
	Version  int              `json:"version"`
	Scope    string           `json:"scope,omitempty"` // earlier versions left it empty
	SystemID string           `json:"system_id,omitempty"`
	State    lease.VoterState `json:"state"`
	// MayBeReplacement indicates that the member was listed while it had neither voter state nor data of its own. It
	// matters until the member has joined.
	MayBeReplacement bool `json:"may_be_replacement,omitempty"`
}

// voterFileName holds the voterFile in the state directory.
const voterFileName = "voter.json"

var errSaveVoter = errors.New("failed to save failsafe state")

// openVoter loads the voter's state. If it is missing, corrupt or from another scope, the member gives no grants until
// the leader has added it to the failsafe list again (R14).
func openVoter(d component.Disk, scope, boot string, host sched.Host, log *slog.Logger, ttl time.Duration) *Voter {
	v := &Voter{disk: d, scope: scope, clock: host, log: log, voter: lease.NewVoter(boot, host.Now())}
	v.runInBackground = func(write func()) { host.Go(func() { host.Call(write) }) }
	v.patroniLeaderTTL.Store(int64(ttl))
	v.failsafeEnabled.Store(true) // Until the configuration is known, an unneeded grant is harmless.
	b, err := d.Load(voterFileName)
	var f voterFile
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err == nil:
		if err = json.Unmarshal(b, &f); err == nil && f.Version != 1 {
			err = fmt.Errorf("unknown file version %d", f.Version)
		}
		if err == nil {
			v.mayBeReplacement.Store(f.MayBeReplacement)
		}
		// The stamps of another scope belong to another lease, and say nothing about the grants given in this one.
		if sameScope := f.Scope == "" || f.Scope == scope; err == nil && sameScope {
			v.voter, v.systemID = lease.LoadVoter(f.State, boot, 0, host.Now()), f.SystemID
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Error("failed to load failsafe state; no grants until the leader adds this member to the failsafe list again",
			"file", voterFileName, "error", err)
	}
	v.publishSavedState()
	return v
}

func (v *Voter) publishSavedState() {
	c, systemID := *v.voter, v.systemID
	v.savedState.Store(&c)
	v.observedSystemID.Store(&systemID)
}

// save writes the state durably and then publishes it. The caller holds mu.
func (v *Voter) save() error {
	b, err := json.Marshal(voterFile{Version: 1, Scope: v.scope, SystemID: v.systemID, State: v.voter.State(),
		MayBeReplacement: v.mayBeReplacement.Load() && !v.voter.HasJoined()})
	if err == nil {
		err = v.disk.Save(context.Background(), voterFileName, append(b, '\n'))
	}
	v.publishSavedState() // Publish even on failure: the restrictions still apply, and nothing was granted.
	if err != nil {
		v.log.Error("failed to save failsafe state", "error", err)
		return errSaveVoter
	}
	return nil
}

var errMemberStarting = errors.New("this member is starting")

// isServing reports whether the voter is loaded and failsafe mode is on. Otherwise it refuses every request.
func (v *Voter) isServing() bool { return v != nil && v.failsafeEnabled.Load() }

// refuse returns a negative answer without changing any state.
func (v *Voter) refuse(err error) lease.VoterResponse {
	return lease.VoterResponse{Why: err.Error(), Known: v.savedState.Load().State().Known}
}

func (v *Voter) respond(f func(now time.Duration) lease.VoterResponse) lease.VoterResponse {
	if v == nil {
		return lease.VoterResponse{Why: errMemberStarting.Error()}
	}
	if !v.failsafeEnabled.Load() {
		return lease.VoterResponse{Why: api.ErrFailsafeOff.Error()}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	a := f(v.clock.Now())
	if a.Yes {
		if err := v.save(); err != nil {
			a.Yes, a.Why = false, err.Error()
		}
	}
	return a
}

// HandleGrantRequest implements rule R12. It reads the time before it saves the state. The holder counts from before
// its request, so a slow disk shortens the grant's useful life and never extends what the holder assumes.
func (v *Voter) HandleGrantRequest(q lease.GrantRequest) lease.VoterResponse {
	return v.respond(func(now time.Duration) lease.VoterResponse {
		return v.voter.Grant(now, v.epochClosed.Load() && !v.isPrimary.Load(), q)
	})
}

var errMayBeReplacement = errors.New("this member has neither failsafe voter state nor data of its own, and must be added " +
	"to the failsafe member list again")

// HandleVoteRequest implements rule R13. A member without state and data may be the replacement of a machine that is
// only partitioned, and that still gives grants under the same name. It does not vote (R14).
func (v *Voter) HandleVoteRequest(q lease.VoteRequest) lease.VoterResponse {
	return v.respond(func(now time.Duration) lease.VoterResponse {
		if !v.voter.HasJoined() && !v.votesWithoutState() {
			return v.refuse(errMayBeReplacement)
		}
		if q.TTL > 0 { // A forgotten consent to a Patroni leader lasts for the configured ttl.
			q.TTL = max(q.TTL, lease.Seconds(v.patroniLeaderTTL.Load()))
		}
		return v.voter.Vote(now, v.epochClosed.Load(), q)
	})
}

// votesWithoutState reports whether this member may vote before it has joined.
func (v *Voter) votesWithoutState() bool { return v.hasOwnData.Load() && !v.mayBeReplacement.Load() }

// markPossibleReplacement keeps this member from voting until it has joined, even after it has been cloned. The write runs
// in the background, and the next call repeats it if it fails.
func (v *Voter) markPossibleReplacement() {
	if v.savedState.Load().HasJoined() {
		return
	}
	v.mayBeReplacement.Store(true)
	if !v.replacementSaved.CompareAndSwap(false, true) {
		return
	}
	v.runInBackground(func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.replacementSaved.Store(v.save() == nil)
	})
}

// HandlePatroniRequest agrees not to challenge a Patroni leader for one ttl. It and BeginAcquire exclude each other
// without a lock: each sets its own flag before it checks the other's.
func (v *Voter) HandlePatroniRequest(leader string) (wal.LSN, error) {
	if v == nil {
		return 0, errMemberStarting
	}
	v.patroniRequestsInFlight.Add(1)
	defer v.patroniRequestsInFlight.Add(-1)
	switch {
	case !v.failsafeEnabled.Load():
		return 0, api.ErrFailsafeOff
	case v.isPrimary.Load():
		return 0, api.ErrPrimary
	case v.acquiring.Load():
		return 0, errors.New("this member is acquiring the lease")
	}
	a := v.respond(func(now time.Duration) lease.VoterResponse {
		return v.voter.GrantToPatroni(now, v.epochClosed.Load(), leader, time.Duration(v.patroniLeaderTTL.Load()))
	})
	if !a.Yes {
		return 0, errors.New(a.Why)
	}
	return wal.LSN(v.lsn.Load()), nil
}

// RecordDisconnect durably records that this replica must not stream from the holder of the record with that stamp
// (rule R15).
func (v *Voter) RecordDisconnect(stamp lease.Stamp) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.voter.MarkDisconnected(stamp)
	return v.save()
}

// MustNotStream reports whether this replica must not stream from the holder of the record with that stamp.
func (v *Voter) MustNotStream(stamp lease.Stamp) bool {
	return v.savedState.Load().MustNotStream(stamp)
}

// forgetAfter calls lease.Voter.ForgetAfter in the background, unless the voter's newest stamp has changed meanwhile.
func (v *Voter) forgetAfter(current, newest lease.Stamp) {
	v.runInBackground(func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		if v.voter.NewestStamp() == newest {
			v.voter.ForgetAfter(current)
			_ = v.save() // The error is logged, and the old state on disk only causes refusals.
		}
	})
}

// BeginAcquire marks an acquisition as in progress (R13). It fails while a Patroni leader is accepted.
func (v *Voter) BeginAcquire() error {
	v.acquiring.Store(true)
	s := v.savedState.Load()
	if v.patroniRequestsInFlight.Load() > 0 || s.GrantedToPatroni(v.clock.Now()) {
		v.acquiring.Store(false)
		return errors.New("this member has agreed that a Patroni leader continues in failsafe mode")
	}
	return nil
}

// EndAcquire marks the acquisition as ended.
func (v *Voter) EndAcquire() { v.acquiring.Store(false) }

// MarkEpochOpening must be called before the guard opens an epoch: when in doubt, the voter gives no vote or grant.
func (v *Voter) MarkEpochOpening() { v.epochClosed.Store(false) }

// SavedState returns the last saved state, which must not be modified. It does not block.
func (v *Voter) SavedState() *lease.Voter { return v.savedState.Load() }

// observeLeaseRecord processes a lease record that was read. listed reports whether its failsafe list includes this
// member. State that belongs to another cluster is discarded. A major upgrade changes the system identifier but continues
// the lease, so state that belongs to formerSystemID is kept. Any write runs in the background.
func (v *Voter) observeLeaseRecord(systemID, formerSystemID string, stamp lease.Stamp, listed bool) {
	other := systemID != "" && *v.observedSystemID.Load() != systemID
	if (!other && (listed || v.savedState.Load().HasJoined())) || !v.joining.CompareAndSwap(false, true) {
		return
	}
	v.runInBackground(func() {
		defer v.joining.Store(false)
		v.mu.Lock()
		defer v.mu.Unlock()
		if other {
			if v.systemID != "" && v.systemID != formerSystemID {
				v.voter = lease.NewVoter(v.voter.State().Boot, v.clock.Now())
			}
			v.systemID = systemID
		}
		if !listed {
			v.voter.Join(stamp)
		}
		_ = v.save() // The error is logged, and the next read retries.
	})
}
