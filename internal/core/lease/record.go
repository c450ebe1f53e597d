package lease

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/pgregent/pgregent/internal/format/versioned"
)

// DCS keys of the lease protocol, relative to the cluster's prefix. KeyLeader has the same format as in Patroni: the
// leader's name, bound to its session.
const (
	KeyLease  = "lease"
	KeyLeader = "leader"
)

// Lease states of a Record.
const (
	StateHeld     = "held"
	StateReleased = "released"
)

// Proofs that nothing of an epoch can acknowledge a write any more (lease rule R8).
const (
	ProofEmpty    = "empty"    // no process is left
	ProofShutdown = "shutdown" // pg_control reads "shut down", written after the last client backend was gone
)

// MaxTTL is the maximum ttl of a lease, and so the longest wait for a failed holder. It applies to the configuration,
// the lease record, failsafe grants and the guard.
//
// Safety: the guard rejects a longer ttl, so no deadline is ever based on one. A record with a longer ttl, for example
// one written by hand, expires after MaxTTL.
const MaxTTL = time.Hour

// Seconds is a duration that is encoded in JSON as a number of seconds.
type Seconds time.Duration

// MarshalJSON writes seconds, with as many decimals as needed.
func (s Seconds) MarshalJSON() ([]byte, error) {
	return strconv.AppendFloat(nil, time.Duration(s).Seconds(), 'f', -1, 64), nil
}

// UnmarshalJSON reads a number of seconds.
func (s *Seconds) UnmarshalJSON(b []byte) error {
	f, err := strconv.ParseFloat(string(b), 64)
	if err != nil {
		if err := json.Unmarshal(b, &f); err != nil {
			return err
		}
	}
	if f *= float64(time.Second); f >= math.MaxInt64 { // the conversion would overflow
		*s = math.MaxInt64
		return nil
	}
	*s = Seconds(f)
	return nil
}

// Record is the value of the lease key. It is changed only by compare-and-swap and is never deleted.
type Record struct {
	Epoch   uint64  `json:"epoch"`   // incremented by every acquisition
	Holder  string  `json:"holder"`  // member name
	Nonce   string  `json:"nonce"`   // identifies the holder's guard; unlike a name, it is unique
	Counter uint64  `json:"counter"` // incremented by every renewal within the epoch
	TTL     Seconds `json:"ttl"`     // how long a candidate waits, on its own clock
	Session string  `json:"session"` // the session that this write bound the leader key to
	// Incarnations holds the IDs of the cluster's most recent incarnations. The last one is current; see Revision.
	Incarnations []string `json:"incarnations,omitempty"`
	// RestoredAt is the stamp at which the record was last written back from a member's copy (rule R16).
	RestoredAt Stamp `json:"restored_at,omitzero"`
	// Paused indicates that the cluster is paused and the holder's guard may have no deadline, so the record does not
	// expire.
	Paused bool `json:"paused,omitempty"`
	// Pinned indicates that the holder may serve without a read lease, so the standbys must not replace it before the record has
	// expired (rule R18).
	Pinned  bool     `json:"pinned,omitempty"`
	Members []string `json:"members,omitempty"` // the failsafe list (rule R12), sorted
	// HasPatroni marks a list that contains a Patroni member, so that the holder cannot run on grants (rule R12). It is in
	// the record because the candidate's quorum depends on it. The JSON name dates from when all members had to agree.
	HasPatroni bool   `json:"unanimous,omitempty"`
	State      string `json:"state"`
	Proof      string `json:"proof,omitempty"` // set if State is StateReleased
	// WritableAt is when the holder last saw its server accept writes, in Unix milliseconds, or 0. Only reports use it.
	WritableAt int64 `json:"writable_at,omitempty"`
	// Void indicates that the epoch's bootstrap failed, so another member may create the cluster.
	Void     bool            `json:"void,omitempty"`
	Metadata json.RawMessage `json:"metadata,omitempty"` // lease metadata, opaque to this package
}

// recordFormat is the format of a Record, including its metadata.
var recordFormat = versioned.Format{Name: `the DCS key "lease"`, Version: 1}

// ParseRecord parses and validates a lease record. If the error matches versioned.ErrUnsupported, another release of
// pgregent has written the record, and the caller must never replace it. After any other error the record is damaged:
// the caller must treat the lease as held by an unknown member, and wait for the configured ttl before acquiring it
// (rule R4d).
func ParseRecord(b []byte) (Record, error) {
	r, err := parseRecordFields(b)
	var unsupported *versioned.UnsupportedError
	if !errors.As(recordFormat.Check(b), &unsupported) {
		return r, err
	}
	// An object that has neither a version nor the fields of a record, such as {}, is no release's record.
	if isDamaged := unsupported.Found == "" && err != nil; isDamaged {
		return Record{}, err
	}
	return Record{}, unsupported
}

func parseRecordFields(b []byte) (Record, error) {
	var r Record
	if err := json.Unmarshal(b, &r); err != nil {
		return Record{}, fmt.Errorf("lease: key %q does not hold a valid lease record: %w", KeyLease, err)
	}
	switch {
	case r.Epoch == 0:
		return Record{}, fmt.Errorf("lease: key %q: epoch is missing", KeyLease)
	case r.State != StateHeld && r.State != StateReleased:
		return Record{}, fmt.Errorf("lease: key %q: state %q is neither %q nor %q", KeyLease, r.State, StateHeld, StateReleased)
	case r.State == StateHeld && (r.Nonce == "" || r.TTL <= 0):
		return Record{}, errors.New(`lease: key "lease": a held record needs a nonce and a ttl`)
	case r.State == StateReleased && r.Proof != ProofEmpty && r.Proof != ProofShutdown:
		return Record{}, fmt.Errorf("lease: key %q: unknown release proof %q", KeyLease, r.Proof)
	}
	r.TTL = min(r.TTL, Seconds(MaxTTL))
	return r, nil
}

// Encode returns the record as it is stored in the DCS.
func (r Record) Encode() ([]byte, error) { return recordFormat.Marshal(r) }

// MaxClockDrift is the assumed bound on clock drift: every clock runs at between 1-drift and 1+drift times the real rate.
const MaxClockDrift = 0.1

// FenceBound is the time after the deadline within which the guard has sent SIGKILL to all server processes (see
// docs/internals/arguments.md). With 0.5 s, a ttl of 8 s has a Validity of 6.1 s.
const FenceBound = 500 * time.Millisecond

// Validity returns how long a successful renewal lets the holder serve, counted from just before its first request:
//
//	D = (1-drift) * (ttl/(1+drift) - FenceBound)
//
// If all clocks are within MaxClockDrift, a candidate that waits ttl on its own clock starts after the holder has been
// fenced. Model checking shows that the bound is tight. The result is not positive for a ttl below
// FenceBound*(1+drift).
func Validity(ttl time.Duration) time.Duration {
	return time.Duration((1 - MaxClockDrift) * (float64(ttl)/(1+MaxClockDrift) - float64(FenceBound)))
}

// FenceHeadStart returns how long before the deadline the guard starts a fast shutdown.
func FenceHeadStart(ttl time.Duration) time.Duration {
	return min(time.Second, Validity(ttl)/5)
}

// RenewInterval returns the maximum interval between the starts of two renewals (rule R1). It allows two attempts
// before fencing starts.
func RenewInterval(ttl, loopWait time.Duration) time.Duration {
	return min(loopWait, (Validity(ttl)-FenceHeadStart(ttl))/2)
}
