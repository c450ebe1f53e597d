package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

// rollback is what the agent knows about WAL that this member or its primary has lost. "Rolled-back data" in
// docs/safety.md gives the safety argument.
type rollback struct {
	*base
	lineage *lineage
	peers   *peers

	// The next fields describe this node as the primary of epoch; see policy.Rollback.
	epoch       uint64
	flushed     wal.Position
	unconfirmed bool

	verifiedStart time.Time // start time of the standby's postmaster that has reached its recorded position
	AheadOfEpoch  uint64    // the epoch whose primary this standby is ahead of
}

// observe updates what is known from the latest observation of PostgreSQL and the DCS.
func (r *rollback) observe() {
	s := r.server.Status
	epoch, open := r.lease.Open()
	if !open && !r.lease.Unreleased() {
		epoch = 0
	}
	if r.epoch != epoch {
		r.epoch = epoch
		r.flushed = wal.Position{}
		r.unconfirmed = false
	}
	if !s.Responding {
		return
	}
	at := s.Position()
	if s.Role == postgres.RolePrimary && open {
		r.unconfirmed = false
		if at.LSN.IsRecordEnd() && at.Compare(r.flushed) > 0 {
			r.flushed = at
		}
	}
	note, known := r.lease.note()
	recorded := note.Flushed.For(s.Control.SystemID).Members[r.cfg.Name]
	lost := at.Timeline == recorded.Timeline && at.LSN < recorded.LSN
	if s.Role == postgres.RolePrimary && r.guard.Postmaster.Running && lost {
		// Also in a pause and without the lease, when the policy does not fence it.
		r.lineage.markOverwritten(at.Timeline)
	}
	if s.Role == postgres.RoleReplica && known && r.store.Err == nil && at.LSN >= recorded.LSN {
		r.verifiedStart = s.PostmasterStart
	}
	r.lineage.reachedTimeline(s.Timeline)
}

// overwrittenEnd returns the end of the WAL that the local server wrote on rolled-back data, or the highest possible
// LSN if that is unknown. It returns the zero Position if the server wrote none.
func (r *rollback) overwrittenEnd() wal.Position {
	timeline, end := r.lineage.OverwroteOn, r.lineage.branch().End
	switch {
	case timeline == 0:
		return wal.Position{}
	case end.Timeline == timeline && end.LSN != 0:
		return end
	}
	return wal.Position{Timeline: timeline, LSN: math.MaxUint64}
}

// view returns the policy's view of r.
func (r *rollback) view() policy.Rollback {
	s := r.server.Status
	standby := s.Responding && s.Role == postgres.RoleReplica
	return policy.Rollback{
		Flushed:     r.flushed,
		Verified:    standby && !r.verifiedStart.IsZero() && r.verifiedStart.Equal(s.PostmasterStart),
		Unconfirmed: r.unconfirmed,
		Overwrote:   r.lineage.OverwroteOn != 0,
		AheadOn:     r.lineage.AheadOn,
	}
}

// record remembers the findings of a decision and shows them in the member's problems.
func (r *rollback) record(v policy.View, d policy.Decision) {
	timeline := v.Server.Branch.End.Timeline
	switch d.Reason {
	case policy.ReasonRolledBack:
		if v.Server.Role == policy.RolePrimary {
			r.lineage.markOverwritten(timeline)
		} else {
			r.problems.set(problem.WALRolledBack, policy.RollbackProblem(v), "")
			r.problems.clear(problem.AheadOfPrimary)
		}
	case policy.ReasonAheadOfPrimary:
		if record, _, ok, _ := r.lease.Record(); ok && record.Holder == v.Timeline.Member {
			r.AheadOfEpoch = record.Epoch
		}
		r.lineage.markAhead(timeline)
		r.problems.set(problem.AheadOfPrimary, d.Detail, "")
		r.problems.clear(problem.WALRolledBack)
	case policy.ReasonBusy, policy.ReasonFencing, policy.ReasonReleasing, policy.ReasonDCSUnreachable:
	default:
		stillAhead := r.lineage.AheadOn != 0 && v.Cluster.Leader.Name != "" && !v.Lease.Open
		if !stillAhead {
			r.problems.clear(problem.WALRolledBack, problem.AheadOfPrimary)
		}
	}
	if r.lineage.AheadOn == 0 {
		r.AheadOfEpoch = 0
	}
}

// flushedWAL returns the positions to publish with the next write of the lease, given the published ones.
func (r *rollback) flushedWAL(note cluster.LeaseMetadata, announce cluster.Promotion) cluster.FlushedWAL {
	s := r.server.Status
	if note.StandbyLeader {
		return cluster.FlushedWAL{}
	}
	if announce.ID != "" {
		// The promotion abandons whatever this node lacks, whether an election or an operator chose it.
		branch := r.lineage.branch()
		f := note.Flushed.For(s.Control.SystemID).Within(branch.History, branch.End)
		f.Primary = r.cfg.Name
		if branch.End.LSN.IsRecordEnd() { // A rollback between the election and the promotion must show.
			f = f.Raise(r.cfg.Name, branch.End)
		}
		if end := r.overwrittenEnd(); end.Compare(f.Overwritten) > 0 {
			f.Overwritten = end
		}
		if announce.Timeline <= f.Overwritten.Timeline {
			f.Overwritten = wal.Position{}
		}
		return f
	}
	if !s.Responding || s.Role != postgres.RolePrimary || !s.History.Known() || s.Control.SystemID == "" {
		return note.Flushed
	}
	f := note.Flushed.For(s.Control.SystemID).Within(s.History, wal.Position{Timeline: s.Timeline, LSN: math.MaxUint64})
	f.Primary = r.cfg.Name
	raise := func(member string, lsn wal.LSN) {
		if lsn.IsRecordEnd() { // After a crash, the WAL ends at the last complete record.
			f = f.Raise(member, wal.Position{Timeline: s.Timeline, LSN: lsn})
		}
	}
	raise(r.cfg.Name, s.Current)
	if r.flushed.Timeline == s.Timeline {
		raise(r.cfg.Name, r.flushed.LSN)
	}
	for _, w := range s.Walsenders {
		if m, ok := r.store.Member(w.ApplicationName); ok && m.Name != r.cfg.Name {
			raise(m.Name, w.Flushed)
			raise(m.Name, w.Replayed)
		}
	}
	return f.Retain(func(name string) bool {
		_, present := r.store.Member(name)
		voter := r.store.Sync.IsVoter(name) || strings.EqualFold(r.store.Sync.Leader, name)
		return name == r.cfg.Name || present || voter || r.server.connected(name)
	})
}

// releasedNote adds to the metadata of a release what this epoch found out about lost WAL. If WAL is lost, the release
// must not say where the WAL ends: members would conclude that reaching that position means having every commit.
func (r *rollback) releasedNote(note cluster.LeaseMetadata, rolledBack bool) cluster.LeaseMetadata {
	if note.StandbyLeader || r.config.StandbyCluster {
		return note
	}
	f := note.Flushed.For(r.server.Control.SystemID)
	if r.flushed.LSN != 0 && f.SystemID != "" {
		f = f.Raise(r.cfg.Name, r.flushed)
		f.Primary = r.cfg.Name
		note.Flushed = f
	}
	if end := r.overwrittenEnd(); end.LSN != 0 {
		note.Flushed = f
		note.Flushed.Overwritten = end
	}
	note.RolledBack = rolledBack
	if note.RolledBack || endsBeforeFlushed(note.End, f, r.cfg.Name) {
		note.End = wal.Position{}
	}
	return note
}

// endsBeforeFlushed reports whether end lies before the position that member has published as the primary.
func endsBeforeFlushed(end wal.Position, f cluster.FlushedWAL, member string) bool {
	flushed := f.Members[member]
	return f.Primary == member && end.Timeline <= flushed.Timeline && end.LSN < flushed.LSN
}

// errStartDeclined ends a task that did not start PostgreSQL as primary because it may have lost WAL. The policy then
// releases the lease or promotes to a new timeline, so this does not count as a failed start.
var errStartDeclined = errors.New("PostgreSQL was not started on its old timeline")

// checkRestart verifies that the data directory still holds the clean shutdown that a restart has just made. If not,
// it makes the full check.
func (r *rollback) checkRestart(ctx context.Context) error {
	control := r.server.observeNow(ctx).Control
	if control.State != postgres.ControlShutDown || control.Checkpoint.Compare(r.flushed) < 0 {
		return r.checkWAL(ctx)
	}
	return nil
}

// checkWAL verifies that the stopped primary still has all WAL that it is known to have flushed, and that no standby
// has more. It runs immediately before the start, because the data directory can be replaced at any time while
// PostgreSQL is stopped. It returns errStartDeclined if the primary must not continue its timeline.
func (r *rollback) checkWAL(ctx context.Context) error {
	standbys := r.standbyPositions(ctx)
	end, err := r.postgres.WALEnd(ctx)
	var flushEnd wal.LSN
	if err == nil {
		flushEnd, err = r.postgres.FlushEnd(ctx, end)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return r.inLoop(ctx, func() error {
		if err != nil {
			r.unconfirmed = true
			return fmt.Errorf("%w: %w", errStartDeclined, err)
		}
		declined := r.compareWithStandbys(end, flushEnd, standbys)
		if declined != nil {
			r.lineage.setWALEnd(end)
		}
		return declined
	})
}

// compareWithStandbys is the verdict of checkWAL. The last complete record ends at end, and the WAL at flushEnd.
func (r *rollback) compareWithStandbys(end wal.Position, flushEnd wal.LSN, standbys []standbyPosition) error {
	own := r.lineage.branch()
	note, _ := r.lease.note()
	recorded := note.Flushed.For(r.server.Control.SystemID)
	var unconfirmed []string
	for _, s := range standbys {
		if !s.current {
			unconfirmed = append(unconfirmed, s.name)
		}
		if s.branch.End.Timeline != end.Timeline || s.branch.End.LSN <= flushEnd {
			continue
		}
		streamed := recorded.Members[s.name].Timeline == end.Timeline
		if relation, _ := cluster.Compare(s.branch, own); !streamed && relation != cluster.RelationBehind {
			unconfirmed = append(unconfirmed, s.name) // It may be on another promotion to the same timeline number.
		} else if s.branch.End.Compare(r.flushed) > 0 {
			r.flushed = s.branch.End
		}
	}
	if expected := recorded.Raise(r.cfg.Name, r.flushed).Members[r.cfg.Name]; end.Timeline <= expected.Timeline &&
		end.LSN < expected.LSN {
		r.flushed = expected
		return fmt.Errorf("%w: its WAL ends at %v, but it had flushed %v", errStartDeclined, end, expected)
	}
	// A snapshot of a running server never shows a clean shutdown, and every start is published at once.
	if len(unconfirmed) > 0 && r.server.Control.State != postgres.ControlShutDown {
		r.unconfirmed = true
		return fmt.Errorf("%w: the WAL position of %s is unknown", errStartDeclined,
			strings.Join(slices.Compact(unconfirmed), ", "))
	}
	return nil
}

// standbyPosition is where the WAL of another member ends.
type standbyPosition struct {
	name    string
	branch  cluster.Branch // End is a lower bound unless current is set
	current bool           // its PostgreSQL has just reported the end of its WAL
}

// standbyPositions asks every member that may have received WAL from this node for its position. It takes at most
// peerTimeout. It asks PostgreSQL, because the status of an agent is cached, and the agent, which knows the position of
// a stopped server.
func (r *rollback) standbyPositions(ctx context.Context) []standbyPosition {
	note, _ := r.lease.note()
	names := slices.Collect(maps.Keys(note.Flushed.For(r.server.Control.SystemID).Members))
	for _, m := range r.store.Members {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	names = slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		m, _ := r.store.Member(name)
		return name == r.cfg.Name || m.Role == cluster.RoleUninitialized
	})

	systemID := r.server.Control.SystemID
	lines := make([]postgres.TimelineInfo, len(names))
	var members []cluster.Member
	pending := 0
	for i, name := range names {
		if m, ok := r.store.Member(name); ok && m.APIURL != "" {
			members = append(members, m)
		}
		source, err := r.config.source(name)
		if err != nil {
			continue
		}
		pending++
		r.host.Go(func() {
			call, cancel := r.host.Within(ctx, peerTimeout)
			defer cancel()
			if line, err := r.postgres.Identify(call, source); err == nil && line.SystemID == systemID {
				lines[i] = line
			}
			pending--
		})
	}
	agents := map[string]policy.Peer{}
	for i, answer := range r.peers.ask(ctx, members) {
		agents[answer.Member] = answer.Peer(members[i])
	}
	r.host.Await(context.WithoutCancel(ctx), sched.NoTimeout, func() bool { return pending == 0 })

	positions := make([]standbyPosition, len(names))
	for i, name := range names {
		line, agent := lines[i], agents[name]
		p := standbyPosition{name: name, current: line.Position.LSN != 0 && !agent.ReplayingLocalWAL}
		p.branch = cluster.Branch{History: line.History, End: line.Position, Promotions: agent.Promotions}
		if agent.End.Compare(line.Position) > 0 {
			p.branch.History = agent.History
			p.branch.End = agent.End
		}
		positions[i] = p
	}
	return positions
}

// markAhead records durably that the local WAL was ahead of the primary's on a timeline.
func (p *lineage) markAhead(timeline wal.Timeline) {
	if p.AheadOn != timeline {
		p.AheadOn = timeline
		p.persist()
	}
}

// markOverwritten records durably that the local server ran as primary on rolled-back data.
func (p *lineage) markOverwritten(timeline wal.Timeline) {
	if p.OverwroteOn != timeline {
		p.OverwroteOn = timeline
		p.persist()
	}
}

// reachedTimeline clears both marks once the local server has left the timeline that they refer to.
func (p *lineage) reachedTimeline(timeline wal.Timeline) {
	if timeline > p.AheadOn {
		p.markAhead(0)
	}
	if timeline > p.OverwroteOn {
		p.markOverwritten(0)
	}
}
