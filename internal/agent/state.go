package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// state is what must survive the process and the data directory (hazards B10, D2, D4): which promotions the WAL in the
// data directory has come along, and a promotion that was begun. A timeline number alone does not tell two promotions
// apart, their identities do.
type state struct {
	disk    Disk
	unsaved bool // the disk refused what changed last

	// SystemID is the cluster that the rest belongs to; another one empties it.
	SystemID   string              `json:"system_id,omitempty"`
	Promotions []cluster.Promotion `json:"promotions,omitempty"` // ascending by timeline
	// Intent is a promotion that was ordered and whose timeline is not known yet; see intent.
	Intent *intent `json:"intent,omitempty"`
	// Unprepared reports whether this node created the cluster SystemID and that its users were not all made yet. It
	// ends with whatever shows that the data here is another's or in use: a copy, a rewind, a promotion, another
	// identifier.
	Unprepared bool `json:"unprepared,omitempty"`
	// Born is the timeline on which this node created it.
	Born wal.Timeline `json:"born,omitempty"`
	// Restored reports whether somebody restored the data here from a backup, and that it has neither led nor followed
	// since.
	Restored bool `json:"restored,omitempty"`
	// AheadOn is the timeline on which the data here was found ahead of its primary; 0 if it was not. It is kept
	// because positions no longer show that once the primary has written more.
	AheadOn wal.Timeline `json:"ahead_on,omitempty"`
	// OverwroteOn is the timeline on which the server here ran as primary after it had lost WAL; 0 if it did not.
	OverwroteOn wal.Timeline `json:"overwrote_on,omitempty"`
	// Outside reports whether the data here was copied from another cluster, or rewound to it, and that no promotion of
	// this one has come along since: the lease record is to say so.
	Outside bool `json:"outside,omitempty"`
	// Followed is the other cluster that this one follows, or followed last; zero: none.
	Followed followed `json:"followed,omitzero"`
	// Due reports whether an operator's request stopped PostgreSQL, and that it has not come back since.
	Due bool `json:"due,omitempty"`
	// ClientsOut reports whether clients wait for standbys to have what is in a primary here.
	ClientsOut bool `json:"clients_out,omitempty"`
}

// followed is where another cluster is. Until is how long it is asked once this one does not follow it any more; zero
// while it does.
type followed struct {
	Host  string    `json:"host"`
	Port  int       `json:"port"`
	Until time.Time `json:"until,omitzero"`
}

// stateFile is its name on the disk.
const stateFile = "state.json"

func loadState(d Disk) (*state, error) {
	s := &state{disk: d}
	b, err := d.Load(stateFile)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return nil, fmt.Errorf("ha: read the node's state: %w", err)
	}
	if err := json.Unmarshal(b, s); err != nil {
		return nil, fmt.Errorf("ha: %s is damaged: %w; move it away to let the node compare timelines by number only",
			stateFile, err)
	}
	return s, nil
}

// save writes the state durably.
func (s *state) save() error {
	s.unsaved = true
	b, err := json.Marshal(s)
	if err == nil {
		err = s.disk.Save(context.Background(), stateFile, append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("ha: save the node's state: %w", err)
	}
	s.unsaved = false
	return nil
}

// addPromotion records that the local WAL is on p, and forgets promotions of later timelines. It says whether anything changed.
func (s *state) addPromotion(p cluster.Promotion) bool {
	i, found := slices.BinarySearchFunc(s.Promotions, p.Timeline,
		func(have cluster.Promotion, tl wal.Timeline) int { return int(have.Timeline) - int(tl) })
	if found && s.Promotions[i].ID == p.ID {
		if len(s.Promotions) == i+1 {
			return false
		}
		s.Promotions = s.Promotions[:i+1]
		return true
	}
	s.Promotions, s.Unprepared, s.Outside = append(slices.Clone(s.Promotions[:i]), p), false, false
	if n := len(s.Promotions); n > cluster.MaxPromotions {
		s.Promotions = s.Promotions[n-cluster.MaxPromotions:]
	}
	return true
}

// replace takes over the promotions of the server that the data directory was copied from, or rewound to.
func (s *state) replace(all []cluster.Promotion) {
	s.Promotions, s.Intent, s.Unprepared, s.Restored, s.Outside = all, nil, false, false, false
	s.AheadOn = 0
	s.OverwroteOn = 0
}

// setSystemID empties everything that is said of another cluster. It says whether it did.
func (s *state) setSystemID(systemID string) bool {
	if s.SystemID == systemID {
		return false
	}
	s.SystemID, s.Promotions, s.Intent, s.Unprepared, s.Outside = systemID, nil, nil, false, false
	s.AheadOn = 0
	s.OverwroteOn = 0
	return true
}

// intent is a promotion that was ordered and whose timeline is not known yet (hazards B10, D4). It is written before
// the order and answers one question: is the newest timeline of the WAL here this node's own promotion? To forget it
// too early leaves a timeline that nobody can tell from another promotion to the same number; to keep it for too long
// names another's promotion as the own one, so that a healthy replica is cloned anew and the last copy may not lead.
//
// Order: the operator's script, the intent on disk, the guard's consent (AllowPromote), the order to PostgreSQL.
// Nothing promotes before the third, so a crash at any point leaves either no promotion or an intent for it. A script
// that refuses leaves none, because nothing was ordered.
//
// Forgetting: an intent ends when its promotion is recorded, or when it neither came about nor can any more:
//   - A replica runs that the guard never let be promoted, and it is the very postmaster that the intent was written for.
//     Nobody ordered it anything, and no earlier one had a promotion of that name.
//   - Nothing runs, and the WAL was read to its end since: it ends on the timeline where the promotion would have begun.
//     PostgreSQL removes an order that a postmaster did not carry out (the file `promote`) when the next one starts.
//   - The WAL is on a later timeline whose promotion is known by name: a promotion takes a number above all that the WAL
//     has
//     come along, so the own one is that, or one before it that it vouches for (cluster.Compare).
//
// In every other case it stays: after the guard's consent the promotion may still come about, until that postmaster is
// gone (which the guard sees to before the lease goes on), and pg_control may be older than the last change of
// timeline.
type intent struct {
	Epoch uint64       `json:"epoch"`
	ID    string       `json:"id"`
	From  wal.Position `json:"from"`
	// Postmaster is the one that was to be promoted; see past.postmaster. Empty: an earlier version wrote it.
	Postmaster string `json:"postmaster,omitempty"`
}

// intended is the intent's promotion, when the history shows that it came about and nobody recorded it yet.
func (s *state) intended(h wal.History) (cluster.Promotion, bool) {
	in := s.Intent
	if in == nil || h.Tip <= in.From.Timeline || s.named(h.Tip) {
		return cluster.Promotion{}, false
	}
	begin, _ := h.Begin(h.Tip)
	return cluster.Promotion{Timeline: h.Tip, LSN: begin, ID: in.ID}, true
}

// settle ends the intent as its comment says: recorded when h shows that the promotion came about, forgotten when h is
// on a later timeline that is known by name, or when over says that it neither came about nor can. It says whether it
// did.
func (s *state) settle(h wal.History, over bool) bool {
	if s.Intent == nil {
		return false
	}
	if p, ok := s.intended(h); ok {
		s.addPromotion(p)
	} else if h.Tip <= s.Intent.From.Timeline && !over {
		return false
	}
	s.Intent = nil
	return true
}

// named reports whether it is known whose promotion a timeline is.
func (s *state) named(tl wal.Timeline) bool {
	return slices.ContainsFunc(s.Promotions, func(p cluster.Promotion) bool { return p.Timeline == tl && p.ID != "" })
}

// promoted reports whether the local WAL is known to have come along a promotion.
func (s *state) promoted(id string) bool {
	return slices.ContainsFunc(s.Promotions, func(p cluster.Promotion) bool { return p.ID == id })
}
