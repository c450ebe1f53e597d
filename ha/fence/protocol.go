package fence

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/core/lease"
)

// The protocol exchanges one JSON object per line over a Unix-domain socket that only its owner can open. The guard
// also checks the peer's credentials. The agent's first request is "hello".
const (
	protocolVersion = 3
	maxMessageSize  = 1 << 20
)

// errorCodes maps the protocol's error codes to errors.
func errorCodes() map[string]error {
	return map[string]error{
		"running": ErrRunning, "no_epoch": ErrNoEpoch, "in_use": ErrInUse, "version": ErrVersion,
		"watchdog": ErrWatchdog,
	}
}

func errorCode(err error) string {
	for name, e := range errorCodes() {
		if errors.Is(err, e) {
			return name
		}
	}
	return ""
}

// Requests.
const (
	opHello    = "hello"
	opState    = "state"
	opStart    = "start"
	opStop     = "stop"
	opOpen     = "open"
	opExtend   = "extend"
	opPromote  = "promote"
	opAdopt    = "adopt"
	opRetire   = "retire"
	opClose    = "close"
	opLeave    = "leave"
	opShutdown = "shutdown"
)

// request is what the agent sends.
type request struct {
	ID      uint64        `json:"id"`
	Op      string        `json:"op"`
	Version int           `json:"version,omitempty"` // for opHello
	Options *Options      `json:"options,omitempty"` // for opHello
	Start   *StartRequest `json:"start,omitempty"`
	Mode    Mode          `json:"mode,omitempty"`
	Term    *Term         `json:"term,omitempty"`  // for opOpen and opExtend
	Epoch   uint64        `json:"epoch,omitempty"` // for opPromote, opRetire and opClose
	PID     int           `json:"pid,omitempty"`   // for opAdopt
}

// reply is what the guard sends: a response or an event.
type reply struct {
	ID    uint64 `json:"id,omitempty"`
	Code  string `json:"code,omitempty"`
	Error string `json:"error,omitempty"`
	PID   int    `json:"pid,omitempty"`
	Proof Proof  `json:"proof,omitempty"`
	State *State `json:"state,omitempty"`
	Event *Event `json:"event,omitempty"`
}

// parseRequest parses and validates one message. If an invalid request has an ID, it is returned with the error so that
// the guard can respond.
func parseRequest(b []byte) (request, error) {
	var r request
	if err := json.Unmarshal(b, &r); err != nil {
		return request{}, err
	}
	if r.ID == 0 {
		return request{}, errors.New("request to the guard has no ID")
	}
	switch r.Op {
	case opHello:
		if r.Options == nil {
			return r, errors.New("hello request has no options")
		}
	case opStart:
		if r.Start == nil || r.Start.Path == "" {
			return r, errors.New("start request has no path to the postgres executable")
		}
	case opStop:
		if !slices.Contains([]Mode{ModeFast, ModeImmediate, ModeKill}, r.Mode) {
			return r, fmt.Errorf("unknown PostgreSQL stop mode %q", r.Mode)
		}
	case opOpen, opExtend:
		if err := validateTerm(r.Term); err != nil {
			return r, err
		}
	case opAdopt:
		if r.PID <= 1 {
			return r, fmt.Errorf("invalid process ID %d to adopt", r.PID)
		}
	case opPromote, opClose, opRetire:
		if r.Epoch == 0 {
			return r, fmt.Errorf("%s request has no epoch", r.Op)
		}
	case opState, opLeave, opShutdown:
	default:
		return r, fmt.Errorf("protocol version %d does not support the request %q", protocolVersion, r.Op)
	}
	return r, nil
}

// maxDeadline is far above any real deadline and far below the overflow of time.Duration.
const maxDeadline = 200 * 365 * 24 * time.Hour

func validateTerm(t *Term) error {
	switch {
	case t == nil || t.Epoch == 0:
		return errors.New("the lease term has no epoch")
	case t.Deadline < 0 || t.Deadline > maxDeadline:
		return fmt.Errorf("invalid lease deadline %v: must be a time since boot", t.Deadline)
	case t.HeadStart < 0 || t.HeadStart > time.Hour:
		return fmt.Errorf("invalid fencing head start %v: must be between 0 and 1h", t.HeadStart)
	case t.TTL < 0 || t.TTL > lease.MaxTTL:
		return fmt.Errorf("invalid lease ttl %v: must be above 0 and at most %v", t.TTL, lease.MaxTTL)
	}
	return nil
}
