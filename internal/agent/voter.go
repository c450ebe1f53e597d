package agent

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

	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres/wal"
)

// voter answers promises, votes and Patroni leaders (lease rules R12 to R14) from any goroutine, without the loop: it
// may be waiting for a silent store. What it needs to know of the loop are flags that the loop sets; in doubt they say
// no.
//
// The mutex is held while the state is written, so the loop never takes it: it must not wait for a disk (invariant
// I21). The loop reads the snapshot, and has the rest done beside it.
type voter struct {
	disk  Disk
	clock interface{ Now() time.Duration }
	// background runs what has to be written for the loop, which must not wait for it.
	background func(func())
	log        *slog.Logger

	mu    sync.Mutex
	voter *lease.Voter
	scope string // the system identifier that the state belongs to; empty: not known yet

	snapshot  atomic.Pointer[lease.Voter] // what was last saved; never changed
	scopeSeen atomic.Pointer[string]

	// Set by the loop.
	enabled   atomic.Bool  // failsafe mode is on, as last read
	ttl       atomic.Int64 // of the configuration in force: how long an accepted Patroni leader is left alone
	closed    atomic.Bool  // the guard's epoch is certainly closed
	primary   atomic.Bool  // PostgreSQL runs as primary here
	lsn       atomic.Uint64
	acquiring atomic.Bool // a take is under way
	joining   atomic.Bool

	accepting atomic.Int32 // requests that may be accepting a leader right now
}

// voterFile is the voter's state as it is stored.
type voterFile struct {
	Version  int              `json:"version"`
	SystemID string           `json:"system_id,omitempty"`
	State    lease.VoterState `json:"state"`
}

// voterFileName is its name on the disk.
const voterFileName = "voter.json"

var errSaveVoter = errors.New("the promise could not be saved")

// openVoter loads what the member remembers. A memory that is gone or damaged is lost: no promises and no votes before
// the leader has taken this member into the list anew (R14).
func openVoter(d Disk, boot string, host Host, log *slog.Logger, ttl time.Duration) *voter {
	v := &voter{disk: d, clock: host, log: log, voter: lease.NewVoter(boot), background: func(write func()) {
		host.Go(func() { host.Call(write) })
	}}
	v.ttl.Store(int64(ttl))
	v.enabled.Store(true) // until it is known: a promise too many harms nobody
	b, err := d.Load(voterFileName)
	var f voterFile
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err == nil:
		if err = json.Unmarshal(b, &f); err == nil && f.Version != 1 {
			err = fmt.Errorf("version %d is not known", f.Version)
		}
		if err == nil {
			v.voter, v.scope = lease.LoadVoter(f.State, boot, 0, host.Now()), f.SystemID
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Error("the memory of promises is lost; this member neither promises nor votes before the leader has taken it into the failsafe list anew",
			"file", voterFileName, "error", err)
	}
	v.publish()
	return v
}

func (v *voter) publish() {
	c, scope := *v.voter, v.scope
	v.snapshot.Store(&c)
	v.scopeSeen.Store(&scope)
}

// save makes the state durable, and then visible. mu is held.
func (v *voter) save() error {
	b, err := json.Marshal(voterFile{Version: 1, SystemID: v.scope, State: v.voter.State()})
	if err == nil {
		err = v.disk.Save(context.Background(), voterFileName, append(b, '\n'))
	}
	v.publish() // also when it failed: what it forbids is forbidden, and nobody was told of a yes
	if err != nil {
		v.log.Error("the memory of promises cannot be saved", "error", err)
		return errSaveVoter
	}
	return nil
}

var errStarting = errors.New("this member is starting")

// serving reports whether the voter is loaded and failsafe mode is on. Otherwise it refuses every request.
func (v *voter) serving() bool { return v != nil && v.enabled.Load() }

// refuse returns a negative answer without changing any state.
func (v *voter) refuse(err error) lease.VoterAnswer {
	return lease.VoterAnswer{Why: err.Error(), Known: v.snapshot.Load().State().Known}
}

func (v *voter) answer(f func(now time.Duration) lease.VoterAnswer) lease.VoterAnswer {
	if v == nil {
		return lease.VoterAnswer{Why: errStarting.Error()}
	}
	if !v.enabled.Load() {
		return lease.VoterAnswer{Why: rest.ErrFailsafeOff.Error()}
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

// Promise is rule R12. The time is read before the state is written: writing takes from the promise, never adds to what
// the holder believes, who counts from before it asked.
func (v *voter) Promise(q lease.PromiseRequest) lease.VoterAnswer {
	return v.answer(func(now time.Duration) lease.VoterAnswer {
		return v.voter.Promise(now, v.closed.Load() && !v.primary.Load(), q)
	})
}

// Vote is rule R13.
func (v *voter) Vote(q lease.VoteRequest) lease.VoterAnswer {
	return v.answer(func(now time.Duration) lease.VoterAnswer { return v.voter.Vote(now, v.closed.Load(), q) })
}

// Accept leaves a Patroni leader alone for a ttl. It and beginTake exclude each other without a lock: each says what it
// is about to do before it looks whether the other does.
func (v *voter) Accept(leader string) (wal.LSN, error) {
	if v == nil {
		return 0, errStarting
	}
	v.accepting.Add(1)
	defer v.accepting.Add(-1)
	switch {
	case !v.enabled.Load():
		return 0, rest.ErrFailsafeOff
	case v.primary.Load():
		return 0, rest.ErrPrimary
	case v.acquiring.Load():
		return 0, errors.New("this member is taking the lease")
	}
	a := v.answer(func(now time.Duration) lease.VoterAnswer {
		return v.voter.Accept(now, v.closed.Load(), leader, time.Duration(v.ttl.Load()))
	})
	if !a.Yes {
		return 0, errors.New(a.Why)
	}
	return wal.LSN(v.lsn.Load()), nil
}

// bar is rule R15; it returns when it is on the disk.
func (v *voter) bar(stamp lease.Stamp) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.voter.Bar(stamp)
	return v.save()
}

// bars reports whether nothing must be received from the holder of that record.
func (v *voter) bars(stamp lease.Stamp) bool { return v.snapshot.Load().Bars(stamp) }

// beginAcquire says that a take is under way (R13); it is refused while a Patroni leader is left alone.
func (v *voter) beginAcquire() error {
	v.acquiring.Store(true)
	s := v.snapshot.Load()
	if v.accepting.Load() > 0 || s.Accepted(v.clock.Now()) {
		v.acquiring.Store(false)
		return errors.New("a Patroni leader goes on without the store, and this member has accepted that")
	}
	return nil
}

func (v *voter) endAcquire() { v.acquiring.Store(false) }

// seen tells the voter of a record that was read: the cluster that it belongs to, and whether its list holds this
// member. What has to be written is written beside the loop. Another cluster's memory says nothing about this one.
func (v *voter) seen(systemID string, stamp lease.Stamp, listed bool) {
	other := systemID != "" && *v.scopeSeen.Load() != systemID
	if (!other && (listed || v.snapshot.Load().Joined())) || !v.joining.CompareAndSwap(false, true) {
		return
	}
	v.background(func() {
		defer v.joining.Store(false)
		v.mu.Lock()
		defer v.mu.Unlock()
		if other {
			if v.scope != "" {
				v.voter = lease.NewVoter(v.voter.State().Boot)
			}
			v.scope = systemID
		}
		if !listed {
			v.voter.Join(stamp)
		}
		_ = v.save() // said in the log; the next look tries again
	})
}
