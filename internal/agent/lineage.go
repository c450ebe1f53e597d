package agent

import (
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// lineage is what the WAL in the data directory has come through.
type lineage struct {
	*base

	*state              // what is on the disk
	end    wal.Position // where the WAL ends, measured on the stopped server; zero when not
}

// open loads the state.
func (p *lineage) open() (err error) {
	p.state, err = loadState(p.deps.Disk)
	return err
}

// persist saves the state. What fails is tried again; see tend.
func (p *lineage) persist() {
	if err := p.save(); err != nil {
		p.log.Error("the node's state cannot be saved", "error", err)
	}
}

// reconcile saves what could not be saved before.
func (p *lineage) reconcile() {
	if p.unsaved {
		p.persist()
	}
}

// setFollowed says which other cluster this one follows, or did.
func (p *lineage) setFollowed(to followed) {
	if p.Followed != to {
		p.Followed = to
		p.persist()
	}
}

// setWALEnd says where the WAL ends; zero: it may end elsewhere now.
func (p *lineage) setWALEnd(end wal.Position) { p.end = end }

// replaced says that the data is now that of a server on a line of promotions.
func (p *lineage) replaced(line []cluster.Promotion) error {
	p.end = wal.Position{}
	p.replace(line)
	return p.save()
}

// replacedFromRemote says that the data is now that of a server of another cluster, with that line, which does not say who made
// its promotions. They are named as the record names them, and as this node does, as far as the histories agree. From
// line.Other on they do not: that one gets an identity of its own, because the members know another under its number.
func (p *lineage) replacedFromRemote(note cluster.Note, line postgres.Line) error {
	now := cluster.Branch{History: line.History}
	for _, made := range p.Promotions {
		begin, on := line.History.Begin(made.Timeline)
		if on && begin == made.LSN && (line.Other == 0 || made.Timeline < line.Other) {
			now.Promotions = append(now.Promotions, made)
		}
	}
	if begin, on := line.History.Begin(line.Other); on && line.Other != 0 {
		now.Promotions = append(now.Promotions,
			cluster.Promotion{Timeline: line.Other, LSN: begin, ID: cluster.RemotePrimary})
	}
	p.end = wal.Position{}
	p.replace(note.Of(now, true).Line())
	p.Outside = true
	return p.save()
}

// created says that this node made a new cluster, whose users are not made yet. One that was restored in the place of a
// lost one goes on with its timelines.
func (p *lineage) created(systemID string, on wal.Timeline) error {
	p.setSystemID(systemID)
	p.Promotions, p.Intent, p.Unprepared, p.Born = nil, nil, true, on
	return p.save()
}

// prepared says that its users are made.
func (p *lineage) prepared() {
	p.Unprepared = false
	p.persist()
}

// abandoned says that it was given up; aside: its data is gone from here.
func (p *lineage) abandoned(aside bool) error {
	p.Unprepared, p.Promotions = !aside, nil // what is still there has no users yet
	return p.save()
}

// stopsFor records durably, before PostgreSQL is stopped for an operator's request, that it is to come back: also in
// pause and after a restart of the agent.
func (p *lineage) stopsForRequest() error {
	p.Due = true
	if err := p.save(); err != nil {
		p.Due = false
		return fmt.Errorf("PostgreSQL is not stopped, because that it must come back cannot be noted: %w", err)
	}
	return nil
}

// isOwnTimeline reports whether this node made the timeline that its WAL ends on: then nobody else has written there,
// whatever the key `sync` says, which it may not have reached as the leader.
func (p *lineage) isOwnTimeline() bool {
	b := p.branch()
	return slices.ContainsFunc(b.Promotions, func(made cluster.Promotion) bool {
		return made.Timeline == b.End.Timeline && made.Maker() == p.cfg.Name
	})
}

// holdClients says whether clients wait from now on.
func (p *lineage) holdClients(yes bool) {
	if p.ClientsOut != yes {
		p.ClientsOut = yes
		p.persist()
	}
}

// clearRestartDue says that it has come back.
func (p *lineage) clearRestartDue() {
	if p.Due {
		p.Due = false
		p.persist()
	}
}

// unverifiedPromotion is a promotion to the timeline that a replica here is on, when it is not known yet that it is the one that made
// it; else zero.
func (p *lineage) unverifiedPromotion(made cluster.Promotion) cluster.Promotion {
	if s := p.server; !s.Answered || s.Role != postgres.RoleReplica || s.Timeline != made.Timeline ||
		p.named(s.Timeline) {
		return cluster.Promotion{}
	}
	return made
}

// learn records what is newly known about the promotions that the local WAL has come along (hazard B10). note is the
// leader's word on its own. shares: the WAL itself has shown that the one here has come along that.
func (p *lineage) learn(leads bool, note cluster.Note, shares bool) {
	s := p.server
	if s.Data == postgres.DataReady && s.Control.SystemID != "" {
		if p.setSystemID(s.Control.SystemID) || p.promotedUnprepared() {
			p.persist()
		}
	}
	p.learnRestore(leads)
	m := p.guard.Postmaster
	if !s.Answered || s.Timeline == 0 || !m.Running || m.Foreign {
		return // nobody compared the WAL of a server that was started by hand with that of whom it is pointed at
	}
	switch s.Role {
	case postgres.RolePrimary:
		p.learnOwn()
	case postgres.RoleReplica:
		// A replica is pointed at a member only after their WAL was compared: on that member's timeline, it is on its
		// promotion, whether it is connected right now or not. Unless another one is known: then that member has had to
		// replace its data since, for another cluster that it followed.
		// One that streams from another replica, or from nobody, has nothing but the WAL to tell; nor has one that lost
		// its upstream while the store was silent. When that was on this timeline already, and it has found that
		// upstream again by itself, it has not even that: what was received may have been written over.
		made := note.Promotion
		compared := made.Maker() == s.upstream() && !s.Lost || shares && (!s.Alone || s.lostOn < made.Timeline)
		if made.Timeline == s.Timeline && made.Maker() != "" && compared &&
			(!p.named(s.Timeline) || p.promoted(made.ID)) {
			learned := p.addPromotion(made)
			settled := !m.Primary && p.settle(s.History, false)
			if learned || settled {
				p.persist()
			}
		}
	}
}

// promotedUnprepared ends a bootstrap whose users were not all made when its cluster was promoted, whoever did that: it
// has been in use, so post_bootstrap does not run in it any more. It says whether it did.
func (p *lineage) promotedUnprepared() bool {
	tip := max(p.server.Timeline, p.server.Control.TimelineHistory.Tip)
	if !p.Unprepared || (tip <= max(p.Born, 1) && len(p.Promotions) == 0) {
		return false
	}
	p.log.Warn("the cluster that this node created was promoted before its users were all made and post_bootstrap was done: that is left as it is",
		"timeline", uint32(tip))
	p.Unprepared = false
	return true
}

// learnOwn completes a promotion that was begun: its timeline is known now, and where it begins, once the history was
// read.
func (p *lineage) learnOwn() {
	in, s := p.Intent, p.server
	if in == nil || s.Timeline == in.From.Timeline {
		return
	}
	begin, ok := s.History.Begin(s.Timeline)
	if !ok {
		return // nobody can compare with it before that either
	}
	p.addPromotion(cluster.Promotion{Timeline: s.Timeline, LSN: begin, ID: in.ID})
	p.Intent = nil
	p.persist()
}

// learnRestore notices a backup that was restored into the data directory. What this node knew of the promotions that
// its WAL had come along was said of other data. It is remembered beside the data, because PostgreSQL forgets with the
// end of the recovery, until the data has led or followed: then it is the cluster's like any other.
func (p *lineage) learnRestore(leads bool) {
	s, prepared := p.server, p.server.Control.Restore
	over := s.Answered && !prepared.Prepared && (s.Streaming || leads && s.Role == postgres.RolePrimary)
	switch {
	case prepared.Prepared && !p.Restored:
		p.log.Warn("a backup was restored into the data directory", "target", prepared.Target, "action",
			prepared.Action)
		p.replace(nil)
		p.Restored = true
	case over && p.Restored:
		p.Restored = false
	default:
		return
	}
	p.persist()
}

// restoreView is what the policy knows of restored data.
func (p *lineage) restoreView() policy.Restore {
	c := p.server.Control
	return policy.Restore{
		Here: p.Restored, Prepared: c.Restore.Prepared || c.BackupLabel, Target: c.Restore.Target,
		Action: c.Restore.Action,
	}
}

// branch is the local WAL as others compare it.
func (p *lineage) branch() cluster.Branch {
	s := p.server
	b := cluster.Branch{Promotions: p.Promotions}
	if s.Answered {
		b.History, b.End = s.History, s.Position()
		return b
	}
	if s.Data != postgres.DataReady && !p.guard.Postmaster.Running {
		return b // what was measured here is not here any more: nobody is to wait for it
	}
	b.History = s.Control.TimelineHistory
	if own, ok := p.intended(b.History); ok {
		// It was promoted and ended before this program saw it: the promotion is known all the same (hazard D4).
		b.Promotions = append(slices.Clone(b.Promotions), own)
	}
	if p.guard.Postmaster.Running {
		return b
	}
	b.End = p.end
	if s.Control.BackupLabel && b.End.LSN == 0 {
		b.End = s.Control.Checkpoint // a fresh base backup: all of it is its source's
	}
	return b
}

// ordered reports whether this node has ever begun to make a promotion, which may have come about then.
func (p *lineage) ordered(id string) bool {
	return p.Intent != nil && p.Intent.ID == id ||
		slices.ContainsFunc(p.Promotions, func(made cluster.Promotion) bool { return made.ID == id })
}

// recordIntent writes the intent of a promotion durably. Promotions of later timelines than its own are none that its WAL has
// come along, and one of the number that it gets now would be taken for this one (hazard B10): they are forgotten.
func (p *lineage) recordIntent(in intent) error {
	in.Postmaster = p.postmaster()
	before, promotions := p.Intent, p.Promotions
	p.Intent = &in
	p.Promotions = slices.DeleteFunc(slices.Clone(promotions), func(other cluster.Promotion) bool {
		return other.Timeline > in.From.Timeline
	})
	if err := p.save(); err != nil {
		p.Intent, p.Promotions = before, promotions
		return fmt.Errorf("the promotion's intent cannot be saved, so nothing is promoted: %w", err)
	}
	return nil
}

// settleIntent ends the intent, if it can be, before PostgreSQL streams from another: what comes then is not its doing.
func (p *lineage) settleIntent() {
	in := p.Intent
	if in == nil {
		return
	}
	s, m := p.server, p.guard.Postmaster
	h, over := s.Control.TimelineHistory, false
	switch {
	case p.guard.Err != nil || m.Foreign || p.guard.Orphans > 0:
		return
	case m.Running && (!s.Answered || s.Role != postgres.RoleReplica || m.Primary):
		return // it may still come about
	case m.Running:
		h, over = s.History, in.Postmaster != "" && in.Postmaster == p.postmaster()
	default:
		over = p.end.LSN != 0 && p.end.Timeline == in.From.Timeline
	}
	if !p.settle(h, over) {
		return
	}
	p.log.Info("the outcome of the promotion that was ordered here is known", "id", in.ID, "came_about",
		p.promoted(in.ID))
	if err := p.save(); err != nil {
		p.Intent = in // as it is on disk; a later turn does it
		p.log.Error("the node's state cannot be saved", "error", err)
	}
}

// postmaster identifies the running postmaster among all that there were; empty: it is not known.
func (p *lineage) postmaster() string {
	m, started := p.guard.Postmaster, p.server.PostmasterStart
	if !m.Running || !p.server.Answered || started.IsZero() {
		return ""
	}
	return fmt.Sprintf("%s/%d/%d", p.guard.Nonce, m.PID, started.UnixMicro())
}
