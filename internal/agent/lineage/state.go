package lineage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// persistentState is the node's persistent state, which must outlive both the process and the data directory (hazards
// B10, D2, D4). It holds the promotions that the local WAL has passed through and any promotion in progress. Promotions
// have IDs because two of them can share a timeline number.
type persistentState struct {
	disk       component.Disk
	saveFailed bool // the last save failed

	// Scope is the scope that NoPromotionSince and FollowedRemote belong to. Earlier versions left it empty.
	Scope string `json:"scope,omitempty"`
	// SystemID identifies the cluster that the other fields belong to. A different one resets them.
	SystemID   string              `json:"system_id,omitempty"`
	Promotions []cluster.Promotion `json:"promotions,omitempty"` // ascending by timeline
	// Intent is a started promotion whose timeline is not known yet.
	Intent *PromotionIntent `json:"intent,omitempty"`
	// NoPromotionSince is a lease epoch in and after which this node has started no promotion; 0 if unknown. It describes
	// the node and not its data, so it is kept when the data is replaced.
	NoPromotionSince uint64 `json:"no_promotion_since,omitempty"`
	// BootstrapIncomplete reports whether this node created the cluster and has not created all its users yet. It is
	// cleared by a clone, a rewind, a promotion or another system identifier, which show that the data was replaced or is
	// in use.
	BootstrapIncomplete bool `json:"unprepared,omitempty"`
	// InitialTimeline is the timeline on which this node created the cluster.
	InitialTimeline wal.Timeline `json:"born,omitempty"`
	// RestoredFromBackup reports whether the data was restored from a backup and has been neither the leader nor its
	// replica since.
	RestoredFromBackup bool `json:"restored,omitempty"`
	// ManualTimeline is the timeline that an operator created by recovering a backup outside the agent; 0 if there is none.
	ManualTimeline wal.Timeline `json:"manual_timeline,omitempty"`
	// AheadOfPrimaryTimeline is the timeline on which the data here was found ahead of its primary; 0 if it was not. It is
	// kept because positions no longer show that once the primary has written more.
	AheadOfPrimaryTimeline wal.Timeline `json:"ahead_on,omitempty"`
	// OverwrittenTimeline is the timeline on which the server here ran as primary after it had lost WAL; 0 if it did not.
	OverwrittenTimeline wal.Timeline `json:"overwrote_on,omitempty"`
	// DataFromRemoteCluster reports whether the data was cloned from or rewound to a remote cluster and has seen no local
	// promotion since. The lease metadata must say so.
	DataFromRemoteCluster bool `json:"outside,omitempty"`
	// FollowedRemote is the remote cluster that this one follows or last followed, if any.
	FollowedRemote remoteAddress `json:"followed,omitzero"`
	// RestartDue reports whether PostgreSQL was stopped for an operator's request and has not been started again.
	RestartDue bool `json:"due,omitempty"`
	// RejectClients reports whether the primary rejects clients until its standbys have caught up.
	RejectClients bool `json:"clients_out,omitempty"`
	// Superseded reports whether the cluster has committed a major upgrade since this data was current.
	Superseded bool `json:"superseded,omitempty"`
	// Maintenance is zero unless the cluster is paused and this node was its last leader.
	Maintenance Maintenance `json:"maintenance,omitzero"`
}

// Maintenance determines whether the last leader's agent may remove standby.signal during the current pause.
type Maintenance struct {
	// SignalRemovedFor identifies the run of the primary after which the file was removed.
	SignalRemovedFor string `json:"signal_removed_for,omitempty"`
	// Replaced reports whether another member has run as primary since the server here stopped.
	Replaced bool `json:"replaced,omitempty"`
}

// remoteAddress is the address of a remote cluster. Until is when its monitoring ends after a promotion. It is zero
// while the cluster is followed.
type remoteAddress struct {
	Host  string    `json:"host"`
	Port  int       `json:"port"`
	Until time.Time `json:"until,omitzero"`
}

// stateFile holds the state in the state directory.
const stateFile = "state.json"

func loadState(d component.Disk) (*persistentState, error) {
	s := &persistentState{disk: d}
	b, err := d.Load(stateFile)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return nil, fmt.Errorf("ha: read member state: %w", err)
	}
	if err := json.Unmarshal(b, s); err != nil {
		return nil, fmt.Errorf("ha: %s is corrupt: %w; move it away to start without it (timelines are then compared by number only)",
			stateFile, err)
	}
	return s, nil
}

// save writes the state durably.
func (s *persistentState) save() error {
	s.saveFailed = true
	b, err := json.Marshal(s)
	if err == nil {
		err = s.disk.Save(context.Background(), stateFile, append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("ha: save member state: %w", err)
	}
	s.saveFailed = false
	return nil
}

// addPromotion records that the local WAL is on p and drops promotions to later timelines. It reports whether anything
// changed.
func (s *persistentState) addPromotion(p cluster.Promotion) bool {
	i, found := slices.BinarySearchFunc(s.Promotions, p.Timeline,
		func(have cluster.Promotion, tl wal.Timeline) int { return int(have.Timeline) - int(tl) })
	if found && s.Promotions[i].ID == p.ID {
		if len(s.Promotions) == i+1 {
			return false
		}
		s.Promotions = s.Promotions[:i+1]
		return true
	}
	s.Promotions, s.BootstrapIncomplete, s.DataFromRemoteCluster = append(slices.Clone(s.Promotions[:i]), p), false, false
	if n := len(s.Promotions); n > cluster.MaxPromotions {
		s.Promotions = s.Promotions[n-cluster.MaxPromotions:]
	}
	return true
}

// replacePromotions adopts the promotions of the server that the data directory was cloned from or rewound to.
func (s *persistentState) replacePromotions(all []cluster.Promotion) {
	s.Promotions, s.Intent, s.BootstrapIncomplete, s.RestoredFromBackup, s.DataFromRemoteCluster = all, nil, false, false, false
	s.ManualTimeline = 0
	s.AheadOfPrimaryTimeline = 0
	s.OverwrittenTimeline = 0
}

// SetSystemID resets the state if it belongs to another cluster, and reports whether it did.
func (s *persistentState) SetSystemID(systemID string) bool {
	if s.SystemID == systemID {
		return false
	}
	s.SystemID, s.Promotions, s.Intent, s.BootstrapIncomplete, s.DataFromRemoteCluster = systemID, nil, nil, false, false
	s.ManualTimeline = 0
	s.NoPromotionSince = 0 // Another cluster has other epochs.
	s.AheadOfPrimaryTimeline = 0
	s.OverwrittenTimeline = 0
	s.Superseded = false
	return true
}

// setScope resets the fields that describe the cluster of another scope. The others describe the data directory and its
// server, so they remain true.
func (s *persistentState) setScope(scope string) {
	if s.Scope != "" && s.Scope != scope {
		s.NoPromotionSince = 0 // Another scope has other epochs.
		s.FollowedRemote = remoteAddress{}
	}
	s.Scope = scope
}

// PromotionIntent is a started promotion whose timeline is not known yet (hazards B10, D4). It answers one question: is
// the newest local timeline this node's own promotion? Dropping it too early leaves a timeline that cannot be
// distinguished from another promotion to the same number. Keeping it too long attributes another member's promotion to
// this node, so that a healthy replica is cloned again and the last copy of the data may be ineligible as leader.
//
// The order of steps is pre_promote, saving the intent, the guard's AllowPromote, and the promotion. Nothing is
// promoted before the third step, so a crash at any point leaves either no promotion or an intent for it. If
// pre_promote refuses, no intent is written.
//
// An intent is dropped when its promotion is recorded, or when the promotion has not happened and no longer can:
//   - The postmaster that the intent was written for is running as a replica, and the guard never allowed its
//     promotion. It received no request to promote, and no earlier postmaster had a promotion with that ID.
//   - No server is running, and the WAL, read to its end since, ends on the timeline where the promotion would have
//     started. PostgreSQL removes a leftover promote file at the next start.
//   - The WAL is on a later timeline whose promotion is identified. A promotion takes a number above all timelines in
//     its history, so this node's promotion is that one or an ancestor that it vouches for (cluster.Compare).
//
// In all other cases the intent stays. After AllowPromote, the promotion can still happen until that postmaster has
// exited, which the guard ensures before the lease passes on, and pg_control may predate the last timeline switch.
type PromotionIntent struct {
	Epoch uint64       `json:"epoch"`
	ID    string       `json:"id"`
	From  wal.Position `json:"from"`
	// PostmasterID identifies the postmaster to be promoted; see Tracker.postmasterID. Earlier versions left it empty.
	PostmasterID string `json:"postmaster,omitempty"`
}

// intendedPromotion returns the intent's promotion if h shows that it happened and it is not recorded yet.
func (s *persistentState) intendedPromotion(h wal.History) (cluster.Promotion, bool) {
	in := s.Intent
	if in == nil || h.Tip <= in.From.Timeline || s.hasPromotionID(h.Tip) {
		return cluster.Promotion{}, false
	}
	begin, _ := h.Begin(h.Tip)
	return cluster.Promotion{Timeline: h.Tip, LSN: begin, ID: in.ID}, true
}

// resolveIntent resolves the intent, as described at its type, and reports whether it did. The promotion is recorded if
// h shows that it happened. The intent is dropped if h is on a later, identified timeline, or if finished reports that
// the promotion has not happened and no longer can.
func (s *persistentState) resolveIntent(h wal.History, finished bool) bool {
	if s.Intent == nil {
		return false
	}
	if p, ok := s.intendedPromotion(h); ok {
		s.addPromotion(p)
	} else if h.Tip <= s.Intent.From.Timeline && !finished {
		return false
	}
	s.Intent = nil
	return true
}

// hasPromotionID reports whether the promotion that created a timeline is identified.
func (s *persistentState) hasPromotionID(tl wal.Timeline) bool {
	return slices.ContainsFunc(s.Promotions, func(p cluster.Promotion) bool { return p.Timeline == tl && p.ID != "" })
}

// promotionID returns the ID of the promotion that created a timeline, or "" if it is not among promotions.
func promotionID(promotions []cluster.Promotion, tl wal.Timeline) string {
	for _, p := range promotions {
		if p.Timeline == tl {
			return p.ID
		}
	}
	return ""
}

// includesPromotion reports whether the local WAL is known to include a promotion.
func (s *persistentState) includesPromotion(id string) bool {
	return slices.ContainsFunc(s.Promotions, func(p cluster.Promotion) bool { return p.ID == id })
}
