package agent

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// slots keeps the replication slots of the server here as they should be (reference section 5.14).
type slots struct {
	*base
	peers   *peers
	archive *archive

	seen map[string]time.Duration // when a member's slot was last wanted by one that is here

	lastDesired  postgres.SlotWishes // which they were last asked to fulfil
	at           time.Duration       // when
	again        bool                // something came in between
	fails        int                 // in a row
	limit        time.Duration       // for the next call: a logical slot may take long to be made, or to be advanced
	leaderSlots  map[string]wal.LSN  // what the leader itself says of its slots, while it is asked
	reached      map[string]wal.LSN  // how far members have received, as they told this leader while the store is silent
	unreadySince time.Duration       // since when a consumer would lose something by a failover to here; 0: none would

	copies
}

// slotsInterval is how often the slots are looked at that are as they should be.
const slotsInterval = 10 * time.Second

// Limits of one call: a statement that waits for transactions to end, or reads much WAL, gets more time with each try.
const (
	slotsTimeout    = 5 * time.Second
	slotsMaxTimeout = time.Minute
)

// owner is this member.
func (s *slots) owner() slotOwner {
	_, leads := s.lease.Open()
	o := newSlotOwner(s.store.Cluster, s.config.Dynamic, s.cfg.Name, s.cfg.Tags,
		leads || s.server.Role == postgres.RolePrimary)
	o.reported = s.reached
	if s.leaderSlots != nil {
		o.status.Slots = s.leaderSlots
	}
	return o
}

// status is the key `status`: our position, and how far every slot's owner has received.
func (s *slots) status() cluster.LeaderStatus {
	seen := s.server.Status
	st := cluster.LeaderStatus{Optime: seen.Position().LSN, Slots: map[string]wal.LSN{}, RetainSlots: s.retained(),
		Archive: s.archive.status()}
	wanted, _ := s.owner().slots()
	add := func(name string, at wal.LSN) {
		if _, permanent := s.config.Slots[name]; at != 0 && (permanent || s.config.MemberSlotsTTL > 0) {
			st.Slots[name] = at
		}
	}
	add(cluster.SlotName(s.cfg.Name), seen.Position().LSN)
	for _, slot := range seen.Slots {
		switch w, ok := wanted[slot.Name]; {
		case !ok || w.Logical() != (slot.Type == "logical"):
		case w.Logical():
			add(slot.Name, slot.Confirmed)
		default:
			add(slot.Name, slot.RestartLSN)
		}
	}
	return st
}

// retained are the slots of members that were here within member_slots_ttl, so that a member that comes back finds its
// slot, and the WAL behind it (reference section 5.14.5). A new leader goes on with what the last one retained.
func (s *slots) retained() []string {
	now := s.host.Now()
	if s.seen == nil {
		s.seen = map[string]time.Duration{}
	}
	for _, name := range s.store.Status.RetainSlots {
		if _, ok := s.seen[name]; !ok {
			s.seen[name] = now
		}
	}
	for _, m := range s.store.Members {
		if !m.Tags.NoStream() {
			s.seen[cluster.SlotName(m.Name)] = now
		}
	}
	var names []string
	for name, seen := range s.seen {
		if slot, permanent := s.config.Slots[name]; now-seen < s.config.MemberSlotsTTL &&
			(!permanent || slot.Logical()) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// leads says that this node has just taken the lease: what the last leader retained is retained from now on.
func (s *slots) leads() { s.seen = nil }

// desired are what the server is asked for.
func (s *slots) desired() postgres.SlotWishes {
	o, seen := s.owner(), s.server.Status
	w := postgres.SlotWishes{Keep: s.config.Pause || s.store.Err != nil, Unasked: s.config.MemberSlotsTTL,
		Through: o.through(), Outside: o.standby,
		Settled: o.leader != "" && (o.leader != o.name || seen.Role == postgres.RolePrimary || o.standby)}
	var faults []string
	w.Wanted, faults = o.slots()
	var held wal.LSN
	if seen.Role == postgres.RoleReplica { // a primary keeps by itself what it has not archived
		held = s.archive.heldBack()
	}
	for name, slot := range w.Wanted {
		switch {
		case slot.Used:
			slot.At = 0 // it moves by itself
		case !slot.Logical() && held != 0:
			slot.At = min(slot.At, held)
		case slot.Logical() && slot.At != 0 && s.leaderSlots == nil && s.store.Status.Version == s.store.OldStatus:
			// A consumer may have been ahead of every standby when the last leader was lost. What the present one wrote
			// there instead is still to come: nobody may skip it.
			slot.At = 1
		}
		w.Wanted[name] = slot
	}
	for _, m := range s.config.IgnoreSlots {
		w.Ignored = append(w.Ignored, postgres.SlotMatch(m))
	}
	if seen.Role == postgres.RoleReplica && o.leader != "" && o.leader != o.name {
		w.Leader, _ = s.config.source(o.leader) // without an address it is asked nothing
		w.Direct = s.server.upstream() == o.leader
	}
	s.problems.set("slot names", strings.Join(faults, "; "))
	return w
}

// due reports whether the server is to be asked again: at once when other slots are wanted, since standbys wait for
// theirs, and where there are permanent ones with each loop in which readers have moved on, or before which it failed.
func (s *slots) due(w postgres.SlotWishes) bool {
	since := s.host.Now() - s.at
	if s.again || since >= slotsInterval {
		return true
	}
	if len(s.config.Slots) > 0 && since >= max(s.config.LoopWait, time.Second) {
		return s.fails > 0 || !reflect.DeepEqual(w, s.lastDesired)
	}
	return !reflect.DeepEqual(withoutPositions(w), withoutPositions(s.lastDesired))
}

// withoutPositions are the wishes without positions.
func withoutPositions(w postgres.SlotWishes) postgres.SlotWishes {
	all := make(map[string]postgres.SlotWish, len(w.Wanted))
	for name, slot := range w.Wanted {
		slot.At = 0
		all[name] = slot
	}
	w.Wanted = all
	return w
}

// reconcile keeps a slot for every member on every node, so that a receiver finds its slot right after a promotion
// (reference section 5.14.3), the permanent ones besides, and advances those that nobody reads here.
func (s *slots) reconcile(ctx context.Context) {
	if !s.server.Answered || !s.config.Settings.UseSlots {
		return
	}
	every, asks := s.pollsLeader()
	if !asks {
		s.leaderSlots = nil
		s.archive.setLeaderPosition(0)
	}
	if s.store.Err == nil {
		s.reached = nil
	} else if !asks && len(s.reached) == 0 {
		return
	}
	w := s.desired()
	s.reportUnready()
	if !s.due(w) && !(asks && s.host.Now()-s.at >= every) {
		return
	}
	s.lastDesired, s.at, s.again = w, s.host.Now(), false
	limit := max(s.limit, slotsTimeout)
	begun := s.postgres.background(ctx, "replication slots", limit, func(ctx context.Context) error {
		if asks {
			s.pollLeader(ctx)
			w = s.desired()
		}
		missing, err := s.postgres.SyncSlots(ctx, w)
		s.found(missing)
		if asks && every == slotsCatchUpInterval {
			s.sleep(ctx, every)
			s.post(func() {}) // and once more
		} else if len(missing) > 0 {
			s.post(func() {}) // the next turn sees to that
		}
		return s.ended(ctx, err)
	})
	if !begun { // another call has the server: the next turn does it, since standbys wait for their slots
		s.again = true
	}
}

// recordReceived takes in how far a member has received. The slot here of one that streams from another member moves only by
// that.
func (s *slots) recordReceived(member string, at wal.LSN) {
	if at == 0 {
		return
	}
	if s.reached == nil {
		s.reached = map[string]wal.LSN{}
	}
	s.reached[member] = at
}

// ended notes how a call went. What fails again and again is shown instead of filling the log.
func (s *slots) ended(ctx context.Context, err error) error {
	switch {
	case errors.Is(ctx.Err(), context.Canceled): // somebody else needs the server
		s.again = true
		return err
	case err == nil:
		s.fails, s.limit = 0, 0
		s.problems.set("slots", "")
		return nil
	case ctx.Err() != nil:
		s.limit = min(2*max(s.limit, slotsTimeout), slotsMaxTimeout)
	}
	if s.fails++; s.fails < 2 {
		return err
	}
	s.problems.set("slots", "replication slots cannot be made as they should be, which is tried again: "+
		strings.ReplaceAll(err.Error(), "\n", "; "))
	return nil
}

// pollsLeader reports whether a replica asks the leader itself where its slots are, and how often: while the store is silent,
// since slots that stand still hold back all WAL until a disk is full, and while somebody else is to lead, which waits
// for the logical slots here. By the store they would get there loops later.
func (s *slots) pollsLeader() (every time.Duration, ok bool) {
	switch {
	case s.server.Role != postgres.RoleReplica:
		return 0, false
	case s.store.Err != nil:
		return max(s.config.LoopWait, time.Second), true
	}
	return slotsCatchUpInterval, len(s.config.Slots) > 0 && s.switchoverPending()
}

// pollLeader asks the leader where its slots are.
func (s *slots) pollLeader(ctx context.Context) {
	leader, ok := s.store.Member(s.store.Leader.Name)
	if !ok || leader.APIURL == "" || leader.Name == s.cfg.Name {
		return
	}
	if a := s.peers.ask(ctx, []cluster.Member{leader})[0]; a.Err == nil && a.Status.Pgregent != nil {
		s.leaderSlots = a.Status.Pgregent.Slots
		s.archive.setLeaderPosition(a.Status.Pgregent.Archived)
	}
}

// settings are what logical slots need of the configuration (reference section 5.14.4).
func (s *slots) settings() postgres.SlotSettings {
	var out postgres.SlotSettings
	if !s.config.Settings.UseSlots || s.config.StandbyCluster {
		return out
	}
	o := s.owner()
	// One that nobody asks for any more goes from a replica as it came: PostgreSQL drops it once the leader has, and
	// lets nobody else.
	left := s.server.Version >= 170000 && s.server.Role == postgres.RoleReplica &&
		slices.ContainsFunc(s.server.Slots, func(l postgres.Slot) bool { return l.Type == "logical" })
	out.Feedback = o.feedback() || left
	if len(o.logical()) == 0 && !left || !strings.EqualFold(s.config.Settings.Parameters["wal_level"], "logical") {
		return out
	}
	out.Synced = len(o.path()) == 1
	if !o.leads || s.server.Version < 170000 {
		return out
	}
	for _, m := range s.store.Members {
		slot := cluster.SlotName(m.Name)
		votes := s.config.SynchronousMode == "" || s.store.Sync.Leader == "" || s.store.Sync.Votes(m.Name)
		if !m.Tags.NoFailover() && votes && s.server.connected(m.Name) &&
			slices.ContainsFunc(s.server.Slots, func(l postgres.Slot) bool { return l.Name == slot && l.Active }) {
			out.Standbys = append(out.Standbys, slot)
		}
	}
	return out
}

// positions are the positions that other members ask for: on a primary also that of the archive, on a replica those of
// logical slots with which a consumer can go on there.
func (s *slots) positions() (out map[string]wal.LSN, archived wal.LSN) {
	if !s.server.Answered || !s.config.Settings.UseSlots {
		return nil, 0
	}
	if s.server.Role == postgres.RolePrimary {
		st := s.status()
		return st.Slots, st.Archive.Until
	}
	for _, slot := range s.server.Slots {
		if slot.Type == "logical" && slot.Unready == "" && slot.WALStatus != "lost" {
			if out == nil {
				out = map[string]wal.LSN{}
			}
			out[slot.Name] = slot.Confirmed
		}
	}
	return out, 0
}

// unreadySlots says which consumers of logical slots would lose changes if this replica were promoted now, and why.
func (s *slots) unreadySlots() string {
	var out []string
	ready, _ := s.positions()
	for _, name := range s.owner().logical() {
		if _, ok := ready[name]; ok || s.store.Status.Slots[name] == 0 {
			continue // where the leader has none either, nothing is lost
		}
		why := "there is none here yet: one comes when its consumer moves on"
		for _, slot := range s.server.Slots {
			if slot.Name == name && slot.Type == "logical" {
				why = "its WAL is gone"
				if slot.Unready != "" {
					why = slot.Unready
				}
			}
		}
		out = append(out, fmt.Sprintf("%s (%s)", name, why))
	}
	return strings.Join(out, "; ")
}

// slotReadyTimeout is how long a logical slot may take to be usable before somebody has to look.
const slotReadyTimeout = 2 * time.Minute

// reportUnready shows that a failover to here would cost consumers of logical slots something, when that does not pass.
func (s *slots) reportUnready() {
	text := ""
	if s.server.Role == postgres.RoleReplica {
		text = s.unreadySlots()
	}
	switch now := s.host.Now(); {
	case text == "":
		s.unreadySince = 0
	case s.unreadySince == 0:
		s.unreadySince, text = max(now, 1), ""
	case now-s.unreadySince < slotReadyTimeout:
		text = ""
	}
	if text != "" {
		text = "a failover to this member would lose changes for the consumers of logical slots: " + text
	}
	s.problems.set("logical slots", text)
}

// beforePromotion says whom it costs something. It keeps nobody from being promoted.
func (s *slots) beforePromotion() {
	if text := s.unreadySlots(); text != "" {
		s.log.Warn("consumers of logical slots lose changes by this promotion: they have to be synchronised anew",
			"slots", text)
	}
}
