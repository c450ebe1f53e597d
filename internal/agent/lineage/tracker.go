package lineage

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/fencing"
	"github.com/pgregent/pgregent/internal/agent/pgserver"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Tracker tracks which promotions the WAL in the data directory has passed through.
type Tracker struct {
	self   component.Identity
	log    *slog.Logger
	disk   component.Disk
	server *pgserver.Server
	guard  *fencing.Guard

	*persistentState              // the persistent part
	walEnd           wal.Position // end of the WAL, measured on the stopped server; zero if unknown
	walEndFromTail   bool         // only the last part of the WAL was read to find walEnd
}

// NewTracker returns a Tracker. Call Open before any other method.
func NewTracker(env component.Env, server *pgserver.Server, guard *fencing.Guard) *Tracker {
	return &Tracker{
		self:   env.Self,
		log:    env.Log,
		disk:   env.Disk,
		server: server,
		guard:  guard,
	}
}

// Open loads the persistent state.
func (p *Tracker) Open() (err error) {
	if p.persistentState, err = loadState(p.disk); err != nil {
		return err
	}
	p.setScope(p.self.Scope)
	return nil
}

// persist saves the state and logs a failure. reconcile retries it.
func (p *Tracker) persist() {
	if err := p.save(); err != nil {
		p.log.Error("failed to save member state", "error", err)
	}
}

// RetryFailedSave retries a failed save.
func (p *Tracker) RetryFailedSave() {
	if p.saveFailed {
		p.persist()
	}
}

// setFollowedRemote records the remote cluster that this one follows or followed.
func (p *Tracker) setFollowedRemote(to remoteAddress) {
	if p.FollowedRemote != to {
		p.FollowedRemote = to
		p.persist()
	}
}

// SetWALEnd records the end of the WAL. The zero position invalidates it.
func (p *Tracker) SetWALEnd(end wal.Position) {
	p.walEnd = end
	p.walEndFromTail = false
}

// MarkWALEndFromTail records that only the last part of the WAL was read for the preceding SetWALEnd.
func (p *Tracker) MarkWALEndFromTail() { p.walEndFromTail = true }

// WALEndIsFromTail reports whether the end of the WAL is known only from its last part.
func (p *Tracker) WALEndIsFromTail() bool { return p.walEndFromTail && p.walEnd.LSN != 0 }

// RecordDataReplaced records that the data now comes from a server with the given promotions.
func (p *Tracker) RecordDataReplaced(info []cluster.Promotion) error {
	p.walEnd = wal.Position{}
	p.replacePromotions(info)
	return p.save()
}

// RecordDataFromRemote records that the data now comes from a remote cluster, whose timeline history does not identify
// its promotions. As far as the histories agree, they keep the identities known from the lease record and from this
// node. From info.ConflictingTimeline on they differ. That promotion gets a new identity, because the members know
// another one under its number.
func (p *Tracker) RecordDataFromRemote(metadata cluster.LeaseMetadata, info postgres.TimelineInfo) error {
	now := cluster.Branch{History: info.History}
	for _, promotion := range p.Promotions {
		begin, on := info.History.Begin(promotion.Timeline)
		if on && begin == promotion.LSN && (info.ConflictingTimeline == 0 || promotion.Timeline < info.ConflictingTimeline) {
			now.Promotions = append(now.Promotions, promotion)
		}
	}
	if begin, on := info.History.Begin(info.ConflictingTimeline); on && info.ConflictingTimeline != 0 {
		now.Promotions = append(now.Promotions,
			cluster.Promotion{Timeline: info.ConflictingTimeline, LSN: begin, ID: cluster.RemotePrimary})
	}
	p.walEnd = wal.Position{}
	p.replacePromotions(metadata.ForStandbyLeader(now, true).Lineage())
	p.DataFromRemoteCluster = true
	return p.save()
}

// RecordClusterCreated records that this node has created a cluster whose users do not exist yet. A cluster that was
// restored from a backup continues its timelines, so on may be greater than 1.
func (p *Tracker) RecordClusterCreated(systemID string, on wal.Timeline) error {
	p.SetSystemID(systemID)
	p.Promotions, p.Intent, p.BootstrapIncomplete, p.InitialTimeline = nil, nil, true, on
	return p.save()
}

// RecordBootstrapComplete records that the new cluster's users exist.
func (p *Tracker) RecordBootstrapComplete() {
	p.BootstrapIncomplete = false
	p.persist()
}

// RecordBootstrapAbandoned records that the bootstrap was given up. preserved reports whether its data was moved away.
func (p *Tracker) RecordBootstrapAbandoned(preserved bool) error {
	p.BootstrapIncomplete, p.Promotions = !preserved, nil // Data that remains still has no users.
	return p.save()
}

// MarkRestartDue is called before PostgreSQL is stopped for an operator's request. It durably records that the server
// must be started again, even in a pause or after an agent restart.
func (p *Tracker) MarkRestartDue() error {
	p.RestartDue = true
	if err := p.save(); err != nil {
		p.RestartDue = false
		return fmt.Errorf("PostgreSQL was not stopped because the pending restart could not be saved: %w", err)
	}
	return nil
}

// IsOwnTimeline reports whether this node created the timeline on which its WAL ends. If so, no other member has
// written on it, whatever the sync key says: this node may not have updated the key as the leader.
func (p *Tracker) IsOwnTimeline() bool {
	b := p.LocalBranch()
	return slices.ContainsFunc(b.Promotions, func(promotion cluster.Promotion) bool {
		return promotion.Timeline == b.End.Timeline && promotion.Member() == p.self.Name
	})
}

// SetRejectClients durably records whether clients are rejected.
func (p *Tracker) SetRejectClients(yes bool) {
	if p.RejectClients != yes {
		p.RejectClients = yes
		p.persist()
	}
}

// SetSuperseded durably records whether the cluster has left this data behind in a major upgrade.
func (p *Tracker) SetSuperseded(yes bool) {
	if p.Superseded != yes {
		p.Superseded = yes
		p.persist()
	}
}

// SetMaintenance records m, so that it survives a restart of the agent.
func (p *Tracker) SetMaintenance(m Maintenance) {
	if p.Maintenance != m {
		p.Maintenance = m
		p.persist()
	}
}

// ClearRestartDue records that PostgreSQL is running again.
func (p *Tracker) ClearRestartDue() {
	if p.RestartDue {
		p.RestartDue = false
		p.persist()
	}
}

// UnverifiedPromotion returns promotion if the local replica is on its timeline and the promotion behind that timeline
// is not identified yet. Otherwise it returns the zero value.
func (p *Tracker) UnverifiedPromotion(promotion cluster.Promotion) cluster.Promotion {
	if s := p.server; !s.Responding || s.Role != postgres.RoleReplica || s.Timeline != promotion.Timeline ||
		p.hasPromotionID(s.Timeline) {
		return cluster.Promotion{}
	}
	return promotion
}

// UpdatePromotions records new knowledge about the promotions in the local WAL (hazard B10). metadata is the leader's
// lease metadata. shares reports whether a comparison of the WAL has shown that it includes the leader's promotion.
func (p *Tracker) UpdatePromotions(isLeader bool, metadata cluster.LeaseMetadata, shares bool) {
	s := p.server
	if s.Data == postgres.DataReady && s.Control.SystemID != "" {
		if p.SetSystemID(s.Control.SystemID) || p.endBootstrapIfPromoted() {
			p.persist()
		}
	}
	p.detectRestoredBackup(isLeader)
	m := p.guard.Postmaster
	if !s.Responding || s.Timeline == 0 || !m.Running || m.Adopted {
		return // The WAL of a manually started server was never compared with its upstream's.
	}
	switch s.Role {
	case postgres.RolePrimary:
		p.recordOwnPromotion()
	case postgres.RoleReplica:
		// A replica is pointed at a member only after their WAL has been compared. So if it is on that member's
		// timeline, it is on that member's promotion, whether or not it is connected. The exception is a timeline
		// already known under another promotion: the member has then replaced its data to follow a remote cluster.
		//
		// Only the WAL itself is evidence for a replica that cascades, has no upstream, or lost its upstream during a
		// DCS outage.
		promotion := metadata.Promotion
		compared := promotion.Member() == s.UpstreamMember() && !s.UpstreamLost || shares && !p.mayHaveMixedWAL(metadata)
		if promotion.Timeline == s.Timeline && promotion.Member() != "" && compared &&
			(!p.hasPromotionID(s.Timeline) || p.includesPromotion(promotion.ID)) {
			learned := p.addPromotion(promotion)
			settled := !m.Primary && p.resolveIntent(s.History, false)
			if learned || settled {
				p.persist()
			}
		}
	}
}

// mayHaveMixedWAL reports whether the WAL receiver has reconnected by itself and may have continued its timeline with
// another version of it. WAL that matches the leader's is then no evidence, even on a later timeline, because it does not
// show what was replayed before. That is ruled out only if the receiver lost its upstream on an earlier timeline than
// the leader's, and both attribute that timeline to the same promotion.
func (p *Tracker) mayHaveMixedWAL(metadata cluster.LeaseMetadata) bool {
	if !p.server.ReconnectedUnverified {
		return false
	}
	lostOn := p.server.UpstreamLostTimeline
	return lostOn >= metadata.Promotion.Timeline || promotionID(p.Promotions, lostOn) != promotionID(metadata.Lineage(), lostOn)
}

// endBootstrapIfPromoted ends an incomplete bootstrap if the cluster has been promoted since, and reports whether it
// did. Such a cluster has been in use, so post_bootstrap must not run in it.
func (p *Tracker) endBootstrapIfPromoted() bool {
	tip := max(p.server.Timeline, p.server.Control.TimelineHistory.Tip)
	if !p.BootstrapIncomplete || (tip <= max(p.InitialTimeline, 1) && len(p.Promotions) == 0) {
		return false
	}
	p.log.Warn("skipping user creation and post_bootstrap because the cluster failed over during bootstrap",
		"timeline", uint32(tip))
	p.BootstrapIncomplete = false
	return true
}

// recordOwnPromotion turns the intent into a recorded promotion once its timeline and start LSN are known.
func (p *Tracker) recordOwnPromotion() {
	in, s := p.Intent, p.server
	if in == nil || s.Timeline == in.From.Timeline {
		return
	}
	begin, ok := s.History.Begin(s.Timeline)
	if !ok {
		return // Until the history is read, no member can compare with it either.
	}
	p.addPromotion(cluster.Promotion{Timeline: s.Timeline, LSN: begin, ID: in.ID})
	p.Intent = nil
	p.persist()
}

// detectRestoredBackup detects a backup that was restored into the data directory, which invalidates the known
// promotions. PostgreSQL forgets the restore when recovery ends, so the state file remembers it until the server has
// been the leader or has streamed from one.
func (p *Tracker) detectRestoredBackup(isLeader bool) {
	s, prepared := p.server, p.server.Control.Restore
	finished := s.Responding && !prepared.Prepared && (s.Streaming || isLeader && s.Role == postgres.RolePrimary)
	switch {
	case prepared.Prepared && !p.RestoredFromBackup:
		p.log.Warn("data directory was restored from a backup",
			component.OmitEmptyAttrs("recovery_target", prepared.Target, "recovery_target_action", prepared.Action)...)
		p.replacePromotions(nil)
		p.RestoredFromBackup = true
	case finished && p.RestoredFromBackup:
		p.RestoredFromBackup = false
	default:
		return
	}
	p.persist()
}

// RecoveredManually reports whether an operator has recovered a backup in the data directory, promoted it and shut it
// down, all while the agent was not running. The evidence is a timeline that this node did not create and that is later
// than any in the last known lease metadata, which is given in its stored form.
func (p *Tracker) RecoveredManually(lastMetadata string) bool {
	c := p.server.Control
	ownPromotion := p.Intent != nil || p.hasPromotionID(c.TimelineHistory.Tip) && c.TimelineHistory.Tip != p.ManualTimeline
	if c.State != postgres.ControlShutDown || ownPromotion {
		return false
	}
	metadata, _ := cluster.ParseLeaseMetadata([]byte(lastMetadata))
	known := max(metadata.Promotion.Timeline, metadata.Flushed.Members[metadata.Flushed.Primary].Timeline)
	return known != 0 && c.TimelineHistory.Tip > known
}

// RecordManualPromotion gives the timeline of data that was RecoveredManually an identity. Other members may have been
// recovered to the same point, and then have other WAL under the same timeline number (hazard B10).
func (p *Tracker) RecordManualPromotion(id string) error {
	h := p.server.Control.TimelineHistory
	begin, _ := h.Begin(h.Tip)
	p.replacePromotions([]cluster.Promotion{{Timeline: h.Tip, LSN: begin, ID: id}})
	p.ManualTimeline = h.Tip
	return p.save()
}

// RestoreView returns the policy's view of restored data.
func (p *Tracker) RestoreView() policy.Restore {
	c := p.server.Control
	return policy.Restore{
		Present: p.RestoredFromBackup, Prepared: c.Restore.Prepared || c.BackupLabel, Target: c.Restore.Target,
		Action: c.Restore.Action,
	}
}

// LocalBranch describes the local WAL for comparison with other members.
func (p *Tracker) LocalBranch() cluster.Branch {
	s := p.server
	b := cluster.Branch{Promotions: p.Promotions}
	if s.Responding {
		b.History, b.End = s.History, s.Position()
		return b
	}
	if s.Data != postgres.DataReady && !p.guard.Postmaster.Running {
		return b // The measured WAL is gone, so no member should wait for it.
	}
	b.History = s.Control.TimelineHistory
	if own, ok := p.intendedPromotion(b.History); ok {
		// The server was promoted and exited before the agent observed it. The intent identifies the promotion (hazard
		// D4).
		b.Promotions = append(slices.Clone(b.Promotions), own)
	}
	if p.guard.Postmaster.Running {
		return b
	}
	b.End = p.walEnd
	if s.Control.BackupLabel && b.End.LSN == 0 {
		b.End = s.Control.Checkpoint // A fresh base backup has no WAL of its own.
	}
	return b
}

// HasStartedPromotion reports whether this node has ever started the given promotion, which may then have taken place.
func (p *Tracker) HasStartedPromotion(id string) bool {
	return p.Intent != nil && p.Intent.ID == id ||
		slices.ContainsFunc(p.Promotions, func(promotion cluster.Promotion) bool { return promotion.ID == id })
}

// RecordIntent durably records the intent to promote. It drops known promotions to later timelines: the local WAL does
// not include them, and one with the new timeline's number would be mistaken for this promotion (hazard B10).
func (p *Tracker) RecordIntent(in PromotionIntent) error {
	in.PostmasterID = p.postmasterID()
	before, promotions := p.Intent, p.Promotions
	p.Intent = &in
	p.NoPromotionSince = in.Epoch + 1
	p.Promotions = slices.DeleteFunc(slices.Clone(promotions), func(other cluster.Promotion) bool {
		return other.Timeline > in.From.Timeline
	})
	if err := p.save(); err != nil {
		p.Intent, p.Promotions = before, promotions
		return fmt.Errorf("save promotion intent: %w", err)
	}
	return nil
}

// ResolveIntent resolves the intent, if possible, before PostgreSQL streams from another member. A timeline that
// arrives afterwards is not the result of that promotion.
func (p *Tracker) ResolveIntent() {
	in := p.Intent
	if in == nil {
		return
	}
	s, m := p.server, p.guard.Postmaster
	h, finished := s.Control.TimelineHistory, false
	switch {
	case p.guard.Err != nil || m.Adopted || p.guard.Orphans > 0:
		return
	case m.Running && (!s.Responding || s.Role != postgres.RoleReplica || m.Primary):
		return // The promotion may still happen.
	case m.Running:
		h, finished = s.History, in.PostmasterID != "" && in.PostmasterID == p.postmasterID()
	default:
		finished = p.walEnd.LSN != 0 && p.walEnd.Timeline == in.From.Timeline
	}
	if !p.resolveIntent(h, finished) {
		return
	}
	p.log.Info("resolved outcome of earlier promotion attempt", "promotion", in.ID, "promoted", p.includesPromotion(in.ID))
	if err := p.save(); err != nil {
		p.Intent = in // Match the disk. A later cycle retries.
		p.log.Error("failed to save member state", "error", err)
	}
}

// postmasterID returns a unique identifier of the running postmaster, or "" if it is unknown.
func (p *Tracker) postmasterID() string {
	m, started := p.guard.Postmaster, p.server.PostmasterStart
	if !m.Running || !p.server.Responding || started.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s/%d/%d", p.guard.Nonce, m.PID, started.UnixMicro())
}

// markAheadOfPrimary records durably that the local WAL was ahead of the primary's on a timeline.
func (p *Tracker) markAheadOfPrimary(timeline wal.Timeline) {
	if p.AheadOfPrimaryTimeline != timeline {
		p.AheadOfPrimaryTimeline = timeline
		p.persist()
	}
}

// markOverwritten records durably that the local server ran as primary on rolled-back data.
func (p *Tracker) markOverwritten(timeline wal.Timeline) {
	if p.OverwrittenTimeline != timeline {
		p.OverwrittenTimeline = timeline
		p.persist()
	}
}

// clearRollbackMarks clears both marks once the local server has left the timeline that they refer to.
func (p *Tracker) clearRollbackMarks(timeline wal.Timeline) {
	if timeline > p.AheadOfPrimaryTimeline {
		p.markAheadOfPrimary(0)
	}
	if timeline > p.OverwrittenTimeline {
		p.markOverwritten(0)
	}
}
