package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// subjectWAL is the problem of a replica whose WAL is gone.
const subjectWAL = "wal"

// Pauses of a replica that gets no WAL although its leader has more.
const (
	walCheckDelay      = 3 * time.Second // before its leader is asked whether the WAL is there still
	walArchiveWait     = 5 * time.Minute // with a restore_command: an archive may be slow, or out of order for a while
	walCheckMinBackoff = 5 * time.Second // between the first two questions; it doubles
	walCheckMaxBackoff = 5 * time.Minute
	recloneMinBackoff  = 2 * time.Minute // between the first two copies of a node's own accord; it doubles
	recloneMaxBackoff  = 4 * time.Hour
)

// walAvailability is what is known of where a replica's WAL comes from. A receiver whose WAL was removed connects, is refused,
// and connects again, and at most looks it seems to stream; what tells is that nothing arrives.
type walAvailability struct {
	*base
	walGap
	copied time.Duration // when the data was last copied
}

// walGap is a place in the WAL that the replica does not get beyond.
type walGap struct {
	from   string // the leader that is asked
	at     wal.Position
	since  time.Duration // when the replica got that far
	asking bool
	next   time.Duration // when it is asked again
	pause  time.Duration
	misses int // how often in a row it said that the WAL is gone

	Missing string // which WAL is gone, in a sentence; empty: none, as far as is known
	NoCopy  string // why the data cannot be copied anew; empty: it can

	// A copy of this node's own accord replaces the data that an earlier one has set aside: the next is not made before
	// notBefore.
	notBefore, between time.Duration

	// the last reload that only ended a receiver's pause, and the pause before the next one
	nudged, nudges time.Duration
}

// reconcile asks the leader about the WAL that this replica needs next, when nothing has arrived for a while although there
// is more. The leader of a standby cluster asks the server outside, whose WAL ends at outside.
func (s *walAvailability) reconcile(ctx context.Context, outside wal.LSN) {
	seen, now, leader, end := s.server.Status, s.host.Now(), s.store.Leader.Name, s.store.Status.Optime
	if now-s.copied > cloneProblemRetention {
		s.problems.set(subjectClone, "")
	}
	if leader == s.cfg.Name && s.config.Remote.Host != "" {
		leader, end = cluster.RemotePrimary, outside
	}
	if !seen.Answered && leader == s.from {
		return // what was found out holds while the server is stopped for a copy
	}
	at := seen.Position()
	if seen.Role != postgres.RoleReplica || leader == "" || leader == s.cfg.Name || leader != s.from || at != s.at ||
		end <= at.LSN {
		s.walGap = walGap{from: leader, at: at, since: now, asking: s.asking, notBefore: s.notBefore, between: s.between}
		s.problems.set(subjectWAL, "")
		return
	}
	if now-s.since < walCheckDelay || now < s.next || s.asking || s.cfg.Tags.NoStream() {
		return
	}
	sources := make([]postgres.Source, 0, 2)
	for _, name := range []string{leader, s.server.upstream()} { // with replicatefrom either of them may help
		if src, err := s.config.source(name); err == nil && (len(sources) == 0 || name != leader) {
			sources = append(sources, src)
		}
	}
	if len(sources) == 0 {
		return
	}
	s.asking = true
	archive := seen.RestoreCommand
	s.host.Go(func() {
		call, cancel := s.host.Within(ctx, 2*probeTimeout)
		defer cancel()
		gone, noCopy := s.ask(call, sources, at)
		s.post(func() { s.handleResult(leader, at, archive, gone, noCopy) })
	})
}

// ask says whether none of the sources has the WAL any more, and what would keep a copy of the first one from being
// made.
func (s *walAvailability) ask(ctx context.Context, sources []postgres.Source, at wal.Position) (gone bool, noCopy error) {
	for _, src := range sources {
		if err := s.postgres.CheckWAL(ctx, src, at); !errors.Is(err, postgres.ErrWALRemoved) {
			return false, nil
		}
	}
	return true, s.postgres.CheckClone(ctx, sources[0])
}

// handleResult takes the answer in. One "gone" is none yet: the replica may just have had it from the archive.
func (s *walAvailability) handleResult(leader string, at wal.Position, archive, gone bool, noCopy error) {
	now := s.host.Now()
	s.asking = false
	if s.from != leader || s.at != at {
		return
	}
	s.pause = min(max(2*s.pause, walCheckMinBackoff), walCheckMaxBackoff)
	s.next = now + s.pause
	if !gone {
		s.misses, s.Missing, s.NoCopy = 0, "", ""
		s.problems.set(subjectWAL, "")
		return
	}
	s.misses++
	if s.misses < 2 {
		return
	}
	missing := fmt.Sprintf("the WAL that this replica needs next (from %s on timeline %d) is removed from %s", at.LSN,
		at.Timeline, leader)
	if archive {
		missing += " and does not come from the archive"
	}
	text := missing + ": its data is to be copied anew"
	if noCopy != nil {
		text += ", which is not possible: " + noCopy.Error()
	}
	s.problems.set(subjectWAL, text)
	if archive && now-s.since < walArchiveWait || now < s.notBefore {
		return
	}
	s.Missing, s.NoCopy = missing, ""
	if noCopy != nil {
		s.NoCopy = noCopy.Error()
	}
}

// recloned forgets what was missing: the data was just copied.
func (s *walAvailability) recloned() {
	s.copied = s.host.Now()
	now, after := s.host.Now(), walGap{asking: s.asking, notBefore: s.notBefore, between: s.between}
	if s.Missing != "" {
		if now > s.notBefore+recloneMaxBackoff {
			after.between = 0
		}
		after.between = min(max(2*after.between, recloneMinBackoff), recloneMaxBackoff)
		after.notBefore = now + after.between
	}
	s.walGap = after
}

// nudge reports whether a receiver that is configured as it should be is to try again at once: often at first, when its
// leader has just come, and ever more rarely. Each try costs the leader a session and both servers a line in their
// logs.
func (s *walAvailability) nudge() bool {
	now := s.host.Now()
	if now-s.nudged < s.nudges {
		return false
	}
	s.nudged, s.nudges = now, min(max(2*s.nudges, time.Second), time.Minute)
	return true
}

// replicationState is how the replica gets its WAL, as members and clients should see it (reference section 1.4).
func (s *walAvailability) replicationState() string {
	switch {
	case s.server.Streaming && s.misses < 2:
		return cluster.ReplicationStreaming
	case s.server.RestoreCommand:
		return cluster.ReplicationFromArchive
	}
	return ""
}
