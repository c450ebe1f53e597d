package failsafe

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Voter handles grant, vote and Patroni failsafe requests (lease rules R12 to R14). It is safe for concurrent use and
// independent of the loop, which may be blocked on the DCS. The loop passes its state in atomic flags, which err on the
// side of refusing.
//
// Grants and votes do not wait for the disk, and mu is never held during a write. A hung disk on a standby could otherwise
// get a healthy leader fenced (invariant I21). A restarted voter makes up for that by waiting out what it may have
// forgotten (rule R14).
type Voter struct {
	disk     component.Disk
	dataDisk component.Disk
	scope    string
	host     sched.Host
	log      *slog.Logger

	mu       sync.Mutex
	voter    *lease.Voter
	systemID string // the system identifier that the state belongs to, if known

	// Used only under the host.
	saveFailed bool
	// disconnectedInDataDir is the content of DisconnectFileName when the agent started.
	disconnectedInDataDir lease.Stamp

	// Set by the loop.
	failsafeEnabled  atomic.Bool  // failsafe mode is on, as last read
	patroniLeaderTTL atomic.Int64 // how long an accepted Patroni leader is not challenged
	epochClosed      atomic.Bool  // the guard's epoch is certainly closed
	isPrimary        atomic.Bool  // PostgreSQL runs as primary here
	hasOwnData       atomic.Bool  // the data directory has data that was not restored from a backup
	mayBeReplacement atomic.Bool  // see voterFile
	lsn              atomic.Uint64
	acquiring        atomic.Bool // an acquisition is in progress

	patroniRequestsInFlight atomic.Int32 // number of HandlePatroniRequest calls in progress
}

// voterFile is the voter's persistent state.
type voterFile struct {
	Scope    string           `json:"scope,omitempty"`
	SystemID string           `json:"system_id,omitempty"`
	State    lease.VoterState `json:"state"`
	// MayBeReplacement indicates that the member was listed while it had neither voter state nor data of its own. It
	// matters until the member has joined.
	MayBeReplacement bool `json:"may_be_replacement,omitempty"`
}

// voterFileName holds the voterFile in the state directory.
const voterFileName = "voter.json"

// DisconnectFileName is the file in the data directory that holds the stamp of a disconnection if the state directory
// could not.
const DisconnectFileName = "pgregent.disconnected.json"

// Formats of the files that hold the voter's state, the known peers and the stamp of a disconnection.
var (
	VoterFormat      = versioned.Format{Name: voterFileName, Version: 1}
	PeersFormat      = versioned.Format{Name: peersFileName, Version: 1}
	DisconnectFormat = versioned.Format{Name: DisconnectFileName, Version: 1}
)

// openVoter loads the voter's state. If it is missing, corrupt or from another scope, the member gives no grants until
// the leader has added it to the failsafe list again (R14).
func openVoter(d, dataDisk component.Disk, scope, boot string, host sched.Host, log *slog.Logger, ttl time.Duration) *Voter {
	v := &Voter{disk: d, dataDisk: dataDisk, scope: scope, host: host, log: log, voter: lease.NewVoter(boot, host.Now())}
	if b, err := dataDisk.Load(DisconnectFileName); err == nil {
		_ = DisconnectFormat.Unmarshal(b, &v.disconnectedInDataDir) // The file is replaced atomically.
	}
	v.patroniLeaderTTL.Store(int64(ttl))
	v.failsafeEnabled.Store(true) // Until the configuration is known, an unneeded grant is harmless.
	b, err := d.Load(voterFileName)
	var f voterFile
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err == nil:
		if err = VoterFormat.Unmarshal(b, &f); err == nil {
			v.mayBeReplacement.Store(f.MayBeReplacement)
		}
		// The stamps of another scope belong to another lease, and say nothing about the grants given in this one.
		if err == nil && f.Scope == scope {
			v.voter, v.systemID = lease.LoadVoter(f.State, boot, 0, host.Now()), f.SystemID
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Error("failed to load failsafe state; no grants until the leader adds this member to the failsafe list again",
			"file", voterFileName, "error", err)
	}
	// Safety: a candidate that relies on the disconnection does not wait for the holder's deadline, so grants must not
	// extend it (R15).
	v.voter.RefuseGrantsUpTo(v.disconnectedInDataDir)
	return v
}

// save writes the current state durably. It runs under the host, which keeps the writes in order.
func (v *Voter) save(ctx context.Context) error {
	v.mu.Lock()
	b, err := VoterFormat.Marshal(voterFile{Scope: v.scope, SystemID: v.systemID, State: v.voter.State(),
		MayBeReplacement: v.mayBeReplacement.Load() && !v.voter.HasJoined()})
	v.mu.Unlock()
	if err == nil {
		err = v.disk.Save(ctx, voterFileName, append(b, '\n'))
	}
	if err != nil && !v.saveFailed {
		v.log.Error("failed to save failsafe state", "error", err)
	}
	v.saveFailed = err != nil
	return err
}

// saveInBackground starts a save. If that fails, the next read of the lease record repeats it.
func (v *Voter) saveInBackground() {
	v.host.Go(func() { _ = v.save(context.Background()) })
}

var errMemberStarting = errors.New("this member is starting")

// isServing reports whether the voter is loaded and failsafe mode is on. Otherwise it refuses every request.
func (v *Voter) isServing() bool { return v != nil && v.failsafeEnabled.Load() }

// refuse returns a negative answer without changing any state.
func (v *Voter) refuse(err error) lease.VoterResponse {
	return lease.VoterResponse{Why: err.Error()}
}

func (v *Voter) respond(f func(now time.Duration) lease.VoterResponse) lease.VoterResponse {
	if v == nil {
		return lease.VoterResponse{Why: errMemberStarting.Error()}
	}
	if !v.failsafeEnabled.Load() {
		return lease.VoterResponse{Why: api.ErrFailsafeOff.Error()}
	}
	v.mu.Lock()
	a := f(v.host.Now())
	v.mu.Unlock()
	if a.Yes {
		v.saveInBackground()
	}
	return a
}

// HandleGrantRequest answers a leader that asks for a promise not to be replaced while it cannot reach the DCS (rule R12).
func (v *Voter) HandleGrantRequest(q lease.GrantRequest) lease.VoterResponse {
	return v.respond(func(now time.Duration) lease.VoterResponse {
		return v.voter.Grant(now, v.epochClosed.Load() && !v.isPrimary.Load(), q)
	})
}

// Promise calls lease.Voter.Promise. Unlike a grant, a promise is also given without failsafe mode.
func (v *Voter) Promise(stamp lease.Stamp, d time.Duration) bool {
	if v == nil {
		return false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.voter.Promise(v.host.Now(), stamp, d)
}

var errMayBeReplacement = errors.New("this member has neither failsafe voter state nor data of its own, and must be added " +
	"to the failsafe member list again")

// HandleVoteRequest answers a candidate that asks whether it may replace the leader (rule R13). A member without state
// and data does not vote. It may be the replacement of a machine that is only partitioned and still gives grants under
// the same name, so that name would count for both the leader and the candidate (rule R14).
func (v *Voter) HandleVoteRequest(q lease.VoteRequest) lease.VoterResponse {
	return v.respond(func(now time.Duration) lease.VoterResponse {
		if !v.voter.HasJoined() && !v.mayVoteWithoutState() {
			return lease.VoterResponse{Why: errMayBeReplacement.Error()}
		}
		if q.TTL <= 0 || !v.voter.HasJoined() { // A lost consent to a Patroni leader lasts for the configured ttl.
			q.TTL = max(q.TTL, lease.Seconds(v.patroniLeaderTTL.Load()))
		}
		return v.voter.Vote(now, v.epochClosed.Load(), q)
	})
}

// mayVoteWithoutState reports whether this member may vote although it has no record of its earlier grants.
func (v *Voter) mayVoteWithoutState() bool { return v.hasOwnData.Load() && !v.mayBeReplacement.Load() }

// markPossiblyReplacedMachine records that this member may be a new machine under an old name. It then does not vote
// until it has been added to the failsafe list again, even after it has been cloned.
func (v *Voter) markPossiblyReplacedMachine() {
	if !v.Snapshot().HasJoined() && !v.mayBeReplacement.Swap(true) {
		v.saveInBackground()
	}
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
	// Unlike a grant, the consent also forbids acquisitions that need no votes, so a restart must not lose it.
	var err error
	v.host.Do(func() { err = v.save(context.Background()) })
	if err != nil {
		return 0, fmt.Errorf("failed to save failsafe state: %w", err)
	}
	return wal.LSN(v.lsn.Load()), nil
}

// RecordDisconnect durably records that this replica must not stream from the holder of the record with that stamp
// (rule R15). It must be called under the host. hasData reports whether the data directory holds a cluster.
//
// Safety: if the state directory has failed, the stamp is saved in the data directory, and the next agent obeys both
// files. That directory has to work in any case, because the disconnection changes PostgreSQL's configuration.
func (v *Voter) RecordDisconnect(ctx context.Context, stamp lease.Stamp, hasData bool) error {
	v.mu.Lock()
	v.voter.MarkDisconnected(stamp)
	v.mu.Unlock()
	if err := v.save(ctx); err == nil || !hasData || ctx.Err() != nil {
		return err
	}
	b, err := DisconnectFormat.Marshal(stamp)
	if err != nil {
		return err
	}
	return v.dataDisk.Save(ctx, DisconnectFileName, b)
}

// MustNotStream reports whether this replica must not stream from the holder of the record with that stamp.
func (v *Voter) MustNotStream(stamp lease.Stamp) bool {
	inDataDir := stamp == v.disconnectedInDataDir && stamp != lease.Stamp{}
	return inDataDir || v.Snapshot().MustNotStream(stamp)
}

// forgetStampsAfter calls lease.Voter.ForgetStampsAfter, unless the voter's newest stamp has changed meanwhile.
func (v *Voter) forgetStampsAfter(current, newest lease.Stamp) {
	v.mu.Lock()
	if v.voter.NewestStamp() == newest {
		v.voter.ForgetStampsAfter(current)
	}
	v.mu.Unlock()
	v.saveInBackground()
}

// BeginAcquire marks an acquisition as in progress. It fails while this member's consent to a Patroni leader lasts, and no
// consent is given until EndAcquire. That leader would otherwise keep running alongside this member (rule R13).
func (v *Voter) BeginAcquire() error {
	v.acquiring.Store(true)
	if v.patroniRequestsInFlight.Load() > 0 || v.Snapshot().GrantedToPatroni(v.host.Now()) {
		v.acquiring.Store(false)
		return errors.New("this member has agreed that a Patroni leader continues in failsafe mode")
	}
	return nil
}

// EndAcquire undoes BeginAcquire, so that the voter may consent to a Patroni leader again.
func (v *Voter) EndAcquire() { v.acquiring.Store(false) }

// MarkEpochOpening must be called before the guard opens an epoch: when in doubt, the voter gives no vote or grant.
func (v *Voter) MarkEpochOpening() { v.epochClosed.Store(false) }

// Snapshot returns a copy of the current state.
func (v *Voter) Snapshot() *lease.Voter {
	v.mu.Lock()
	defer v.mu.Unlock()
	return new(*v.voter)
}

// observeLeaseRecord processes a lease record that was read. listed reports whether its failsafe list includes this
// member. State that belongs to another cluster is discarded. A major upgrade changes the system identifier but continues
// the lease, so state that belongs to formerSystemID is kept. Any write runs in the background.
func (v *Voter) observeLeaseRecord(systemID, formerSystemID string, stamp lease.Stamp, listed bool) {
	v.mu.Lock()
	changed := systemID != "" && v.systemID != systemID
	if changed {
		if v.systemID != "" && v.systemID != formerSystemID {
			v.voter = lease.NewVoter(v.voter.State().Boot, v.host.Now())
		}
		v.systemID = systemID
	}
	if !listed && v.voter.Join(stamp) {
		changed = true
	}
	v.mu.Unlock()
	if changed || v.saveFailed {
		v.saveInBackground()
	}
}
