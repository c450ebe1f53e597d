package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// server is PostgreSQL as it was last seen. It is looked at beside the loop, so that a hung one never delays a renewal
// (invariant I21).
type server struct {
	*common
	store    *store
	config   *config
	postgres *controller

	postgres.Status
	begun time.Duration // when the look was that gave it
	// StandbyLost is when one that streamed from here was last seen to be gone; 0: none was.
	StandbyLost time.Duration
	// Lost reports whether the receiver has lost its upstream while this node did not hear from the store: that may
	// have other WAL since, under the same numbers. Alone: it has found it again by itself since. lostOn is the
	// timeline on which it was then, the last time.
	Lost, Alone  bool
	lostOn       wal.Timeline
	stall        stall
	observer     observer
	Observations uint64 // how many were begun
	ObserverDone bool   // there will be none any more

	expected bool            // an end of the postmaster is expected
	ending   int             // the postmaster that a restart stops: its end is expected, its successor's is not
	Crashes  []time.Duration // its unexpected ends of the last minutes
	Signal   int             // that ended it last; 0: none
	led      time.Duration   // when this node took the lease last
	down     time.Duration   // since when PostgreSQL is not well while this node leads; 0: it is well

	Checkpointed, checkpointing bool // the checkpoint after a promotion: done, and running

	replay replayWatch

	Full string          // why another member is to lead: PostgreSQL cannot write; empty: there is room
	full map[string]bool // by postgres.Disk.Name
}

// expectEnd reports whether the end of the postmaster is expected from now on.
func (s *server) expectEnd(yes bool) { s.expected = yes }

// expectEndOf is for a restart.
func (s *server) expectEndOf(pid int) { s.expected, s.ending = false, pid }

// ended is told of an end, and says whether nobody had asked for it.
func (s *server) ended(e fence.Event) bool {
	if s.expected || e.PID != 0 && e.PID == s.ending {
		return false
	}
	s.Crashes = append(s.Crashes, s.host.Now())
	s.log.Warn("postgresql ended", "code", e.Code, "signal", e.Signal)
	s.Signal = e.Signal
	return true
}

// whyEnded is why PostgreSQL has ended, in its own words, or by the signal that it got from somebody else.
func (s *server) whyEnded() string {
	switch {
	case s.Ended != "" || s.Signal == 0:
		return s.Ended
	case s.Signal == int(syscall.SIGKILL):
		return "killed by signal 9, as the kernel does when memory runs out (see its log)"
	}
	return fmt.Sprintf("by signal %d", s.Signal)
}

// crashed reports whether it is down without anybody's wish.
func (s *server) crashed() bool {
	c := s.Control.State
	return len(s.Crashes) > 0 && !s.expected && c != postgres.ControlShutDown && c != postgres.ControlShutDownInRecovery
}

// crashLimit is how many unexpected ends in five minutes it takes for another member to be preferred.
const crashLimit = 6

// crashLoopReason says why another member is preferred to a leader whose server runs: it has ended again and again since the
// lease was taken. Each time it is started in place, because a replica may lack commits; once it runs, they get them,
// and the leadership is handed over in order.
func (s *server) crashLoopReason() string {
	n := len(s.Crashes)
	if n < crashLimit || s.Crashes[n-1] < s.led {
		return ""
	}
	return fmt.Sprintf("its PostgreSQL ended by itself %d times in five minutes", n)
}

// noteDown keeps since when PostgreSQL is not well while this node leads.
func (s *server) noteDown(leads, runs bool) {
	now := s.host.Now()
	switch {
	case !leads || runs && s.Answered:
		s.down = 0
	case s.down == 0:
		s.down = now
	}
	s.Crashes = slices.DeleteFunc(s.Crashes, func(at time.Duration) bool { return at < now-5*time.Minute })
}

// downFor is how long that is; 0: it is well.
func (s *server) downFor(now time.Duration) time.Duration {
	if s.down == 0 {
		return 0
	}
	return max(now-s.down, time.Millisecond)
}

// noteDisks judges whether there is room below the server, shows where there is not, and says whether there is again: a
// primary that cannot write its WAL ends. There has to be twice the room for that, so that a leadership does not go
// back and forth.
func (s *server) noteDisks() (over bool) {
	var why []string
	for _, disk := range s.Disks {
		what, text := diskProblem(disk, s.full[disk.Name]), ""
		over = over || s.full[disk.Name] && what == ""
		s.full[disk.Name] = what != ""
		if what != "" {
			text = fmt.Sprintf("the file system of %s %s", disk.Path, what)
			why = append(why, text)
			text += ": PostgreSQL ends when it cannot write; make room, or give it more"
		}
		s.problems.set("disk "+disk.Name, text)
	}
	if len(s.Disks) > 0 { // else it could not be looked at
		s.Full = strings.Join(why, "; ")
		s.problems.set("slots that fill the disk", s.describeSlotsFillingDisk(s.Disks[len(s.Disks)-1]))
	}
	return over && s.Full == ""
}

// describeSlotsFillingDisk says which slots fill the disk that the WAL is on: those that nobody reads, and that hold back more than there
// is room for once more. A slot that retains less than disk.Need is not the cause of a full disk.
func (s *server) describeSlotsFillingDisk(disk postgres.Disk) string {
	var names []string
	for _, slot := range s.Slots {
		if end := s.Position().LSN; !slot.Active && slot.RestartLSN != 0 && end > slot.RestartLSN &&
			uint64(end-slot.RestartLSN) > max(disk.Free, disk.Need) {
			names = append(names, slot.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("the file system of %s fills up with WAL that is kept for the replication slots %s, which nobody reads: start their readers, or take them out of slots in the dynamic configuration and drop them; max_slot_wal_keep_size limits what they keep",
		disk.Path, strings.Join(names, ", "))
}

func diskProblem(d postgres.Disk, before bool) string {
	need := d.Need
	if before {
		need *= 2
	}
	switch {
	case d.ReadOnly:
		return "is mounted read-only"
	case d.NoFiles, before && d.FewFiles:
		return "is running out of inodes"
	case d.Free < need:
		return "is full"
	}
	return ""
}

// Limits of an observation.
const (
	observeTimeout = 3 * time.Second // one look at PostgreSQL
	// how long a turn waits for the look that it asked for; a hung server costs it once
	observeWait  = 100 * time.Millisecond
	observeEvery = time.Second     // without being asked: a replica that lost its leader is to notice
	observeIdle  = 2 * time.Second // ... where the loop takes its time, too
	// a look that is older than this and the pause between two says nothing any more
	observeStale = 3 * time.Second
	peerTimeout  = 700 * time.Millisecond // one peer's answer
	probeTimeout = 2 * time.Second        // the leader's account of its WAL
	// between two questions to the same: an answer, or a refusal, may come at once
	minPollInterval = 100 * time.Millisecond
)

// observer are the looks at PostgreSQL.
type observer struct {
	kicked bool // somebody asks for a new one
	last   postgres.Status
	begun  time.Duration // when the one that gave last was begun
	nth    uint64        // its number
	// When the last one was begun that somebody asked for, and its number. Without a newer one no turn that asked is
	// content with a glance.
	asked    time.Duration
	askedNth uint64
	busy     time.Duration // when the one that is under way was begun; 0: none is
}

// requestRefresh asks for a new look; several before one begins are one.
func (s *server) requestRefresh() { s.observer.kicked = true }

// pollInterval is the pause between two looks that nobody asks for. They cost an idle agent more than all else that it does,
// and nothing hangs on a second where the lease is long: that a server ended the guard tells at once, and within half a
// second that one was promoted by hand.
func (s *server) pollInterval() time.Duration {
	switch {
	case s.config.SynchronousMode != "" && s.Role == postgres.RolePrimary:
		return observeEvery / 2 // commits may wait for a standby that is gone
	case s.config.LoopWait > 5*time.Second:
		return observeIdle
	}
	return observeEvery
}

// observe looks at PostgreSQL again and again until ctx has ended.
func (s *server) observe(ctx context.Context) {
	l := &s.observer
	defer func() { s.ObserverDone = true }()
	for {
		look, asked := s.postgres.Observe, s.host.Await(ctx, s.pollInterval(), func() bool { return l.kicked })
		if ctx.Err() != nil {
			return
		}
		if l.kicked = false; !asked {
			look = s.postgres.Glance
		}
		begun := s.host.Now()
		l.busy = begun
		s.Observations++
		nth := s.Observations
		call, cancel := s.host.Within(ctx, observeTimeout)
		seen := s.store.withMemberNames(look(call))
		cancel()
		if ctx.Err() != nil {
			return
		}
		s.writeTracker.observed(begun, seen)
		s.problems.from("postgresql", seen.Problems)
		s.postgres.noteCertificateChanges(seen.CertificateChanges)
		if n := seen.CancelledWaits; n > 0 {
			s.counters["commit_waits_cancelled_total"] = float64(n)
		}
		changed := affectsDecision(l.last, seen) ||
			s.config.SynchronousMode != "" && standbysOf(l.last) != standbysOf(seen) // commits may wait for that
		if standbysOf(seen) < standbysOf(l.last) {
			s.StandbyLost = s.host.Now()
		}
		late := s.host.Now()-begun > observeWait
		l.last, l.begun, l.nth, l.busy = seen, begun, nth, 0
		if asked {
			l.asked, l.askedNth = begun, nth
		}
		if changed || late {
			s.post(func() {}) // the turn that asked has gone on without this, or none did
		}
	}
}

// affectsDecision reports whether a decision may depend on the difference.
func affectsDecision(a, b postgres.Status) bool {
	return a.Answered != b.Answered || a.Role != b.Role || a.Data != b.Data || a.Timeline != b.Timeline ||
		a.Streaming != b.Streaming || a.Incomplete != b.Incomplete || a.LockedOut != b.LockedOut
}

// standbysOf counts those who stream from there.
func standbysOf(s postgres.Status) (n int) {
	for _, w := range s.Walsenders {
		if w.State == "streaming" {
			n++
		}
	}
	return n
}

// refresh takes over the newest look and returns its number, waiting a moment for the one that was just asked for, and
// that comes after a certain one. Of a look that is too old the SQL part does not count: unknown is not false.
func (s *server) refresh(ctx context.Context, asked time.Duration, after uint64) (nth uint64) {
	l := &s.observer
	content := func() bool { return l.asked >= asked && l.askedNth > after }
	hung := l.busy != 0 && s.host.Now()-l.busy > observeWait
	fresh := content() || !hung && s.host.Await(ctx, observeWait, content) || ctx.Err() != nil
	s.Status, s.begun = l.last, l.begun
	if stale := s.pollInterval() + observeStale; !fresh && s.host.Now()-l.begun > stale {
		s.Status = postgres.Status{Data: l.last.Data, Disks: l.last.Disks, DataErr: l.last.DataErr,
			Control: l.last.Control, Incomplete: l.last.Incomplete,
			Err: errors.New("postgresql has not answered for " + stale.String())}
	}
	return l.nth
}

// seenSince reports whether Status is of a look that was begun after a time.
func (s *server) seenSince(at time.Duration) bool { return s.begun >= at }

// age is how long ago the look was begun that gave Status.
func (s *server) age() time.Duration { return s.host.Now() - s.begun }

// observeNow looks at once, for a task that needs to know before it goes on.
func (s *server) observeNow(ctx context.Context) postgres.Status {
	call, cancel := s.host.Within(ctx, observeTimeout)
	defer cancel()
	return s.store.withMemberNames(s.postgres.Observe(call))
}

// setStatus takes over what a task has seen.
func (s *server) setStatus(seen postgres.Status) { s.Status, s.begun = seen, s.host.Now() }

// leads says that this node has just taken the lease.
func (s *server) leads() { s.Checkpointed, s.led = false, s.host.Now() }

// checkpointAfterPromotion runs the checkpoint after a promotion, without which nobody can rewind from this primary
// (hazard B11; reference section 5.8.4).
func (s *server) checkpointAfterPromotion(ctx context.Context) {
	if s.Checkpointed || s.checkpointing || !s.Answered || s.Role != postgres.RolePrimary {
		return
	}
	if s.Control.Checkpoint.Timeline == s.Timeline {
		s.Checkpointed = true
		return
	}
	s.checkpointing = true
	s.host.Go(func() {
		err := s.postgres.Checkpoint(ctx)
		s.post(func() {
			s.checkpointing, s.Checkpointed = false, err == nil
			if err != nil {
				s.log.Warn("the checkpoint after the promotion failed", "error", err)
			}
			s.requestRefresh()
		})
	})
}

// noteAlone keeps Lost and Alone, until the server is pointed at a member anew.
func (s *server) noteAlone() {
	switch {
	case s.Answered && s.Role != postgres.RoleReplica:
		s.compared()
	case !s.Answered:
	case s.Streaming: // what it did before this process began, nobody knows while the store is silent
		s.Alone = s.Alone || s.Lost || !s.store.Seen
	case s.store.Err != nil:
		s.Lost, s.lostOn = true, s.Timeline
	}
}

// compared says that the WAL here was compared with that of the member that the server is pointed at.
func (s *server) compared() { s.Lost, s.Alone = false, false }

// connected reports whether a member streams from the server here.
func (s *server) connected(member string) bool {
	return slices.ContainsFunc(s.Walsenders, func(w postgres.Walsender) bool {
		return w.ApplicationName == member && w.State == "streaming"
	})
}

// upstream is the member that the server is configured to stream from: "" none, "?" a host that is no member.
func (s *server) upstream() string {
	if s.FollowsHost == "" {
		return ""
	}
	for _, m := range s.store.Members {
		if !strings.Contains(m.ConnURL, s.FollowsHost) {
			continue // taking it apart costs more than all the rest here
		}
		h, p := m.HostPort()
		if h == s.FollowsHost && p == s.FollowsPort {
			return m.Name
		}
	}
	if h, p := s.config.address(cluster.RemotePrimary); h == s.FollowsHost && p == s.FollowsPort {
		return cluster.RemotePrimary
	}
	return "?"
}
