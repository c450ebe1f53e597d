package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// archive has archived what the leaders before this one had not archived when they were lost, and tells the others how
// far the archive is (hazard B12). PostgreSQL itself forgets what a standby received.
type archive struct {
	*base
	timeline       wal.Timeline  // which the rest is about: this node's, while it leads; 0: it does not
	from           wal.LSN       // what the last leader had not archived; 0: nothing, as far as is known
	settled        bool          // everything from there on was seen to
	missing        []string      // and these files were not found
	inFlight       bool          // the server is at it
	cancel         func()        // ends that; nil: it never was
	next           time.Duration // when it is asked again
	backoff        time.Duration
	leaderPosition wal.LSN // how far it is by what the leader itself says, while it is asked
}

// Limits of having WAL archived: one call, and the pauses between two, the first of which doubles.
const (
	archiveTimeout     = 10 * time.Minute
	archiveMinBackoff  = time.Second
	archiveReportAfter = 10 * time.Second // from this pause on it is worth telling: at first the archiver has to begin
	archiveMaxBackoff  = 5 * time.Minute
)

const subjectArchive = "archive"

// status is what the others are told. Until everything is seen to, they are told what the last leader told: the next
// one goes on there if this one is lost.
func (a *archive) status() cluster.Archive {
	seen, last := a.server.Status, a.store.Status.Archive
	if seen.Archived == 0 {
		return cluster.Archive{}
	}
	if seen.History.Tip != seen.Timeline {
		return last
	}
	if a.timeline != seen.Timeline {
		// What waits for the archive here may have got there through another leader meanwhile.
		from := min(last.Until, seen.Archived)
		*a = archive{base: a.base, timeline: seen.Timeline, from: from, inFlight: a.inFlight, cancel: a.cancel, backoff: archiveMinBackoff,
			next: a.host.Now() + a.config.LoopWait} // after the first moments, which are the clients'
		if len(seen.History.Switches) == 0 || last.Until == 0 || last.Timeline == seen.Timeline {
			a.settled = true // by an earlier run of this node, say
			if last.Timeline == seen.Timeline {
				a.missing = last.Missing
			}
			a.from = 0
		}
	}
	if !a.settled {
		return last
	}
	return cluster.Archive{Until: seen.Archived, Timeline: seen.Timeline, Missing: a.missing}
}

// reconcile has the server archive what is left, until nothing is missing. A former leader that comes back may bring it.
func (a *archive) reconcile(ctx context.Context) {
	_, leads := a.lease.Open()
	seen, now := a.server.Status, a.host.Now()
	if !leads {
		if a.timeline = 0; a.cancel != nil {
			a.cancel() // a replica fetches its own WAL from the archive
		}
		a.problems.set(subjectArchive, "")
		return
	}
	if !seen.Answered || seen.Role != postgres.RolePrimary || a.timeline != seen.Timeline ||
		seen.History.Tip != a.timeline || a.from == 0 || a.inFlight || now < a.next {
		return
	}
	a.inFlight = true
	of, from := a.timeline, a.from
	call, cancel := a.host.Within(ctx, archiveTimeout)
	a.cancel = cancel
	a.host.Go(func() {
		defer cancel()
		missing, err := a.postgres.Archive(call, from, seen.History)
		a.post(func() { a.handleResult(of, missing, err) })
	})
}

func (a *archive) handleResult(of wal.Timeline, missing []string, err error) {
	a.inFlight = false
	if of != a.timeline {
		return
	}
	a.next, a.backoff = a.host.Now()+a.backoff, min(2*a.backoff, archiveMaxBackoff)
	if err != nil {
		if a.backoff > archiveReportAfter {
			a.problems.set(subjectArchive, "what the last leader had not archived is not archived yet, which is tried again: "+
				err.Error())
		}
		return
	}
	a.settled, a.missing = true, missing
	if len(missing) == 0 {
		a.from = 0
	}
	if len(missing) > 2 {
		a.missing = []string{missing[0], missing[len(missing)-1]}
	}
	a.problems.set(subjectArchive, cluster.Archive{Missing: a.missing}.Gap())
}

// setLeaderPosition takes in what the leader itself says while the store is silent; 0: it is not asked.
func (a *archive) setLeaderPosition(until wal.LSN) { a.leaderPosition = until }

// heldBack is how far the slots on a replica may move, so that it keeps the WAL files that the leader has not archived,
// for the case that this is lost; 0: it keeps none for that. They take no more than a third of the space that is there
// without them. A slot anywhere in a file keeps it, so where archiving works no slot stands still.
func (a *archive) heldBack() wal.LSN {
	until := max(a.store.Status.Archive.Until, a.leaderPosition)
	end := max(a.store.Status.Optime, a.server.Position().LSN) // the store may be silent for long
	for _, disk := range a.server.Disks {
		if until < end && uint64(end-until) > disk.Free/2 {
			return 0
		}
	}
	if size := a.server.Control.WALFile; until != 0 && size != 0 {
		until += wal.LSN(size) - 1
	}
	return until
}
