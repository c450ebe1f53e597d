package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/ha/rest"
)

// eventLog is what this node remembers of itself and of who led, for an account of what happened (see package events).
// Nothing is decided by it.
type eventLog struct {
	*base
	recorder
	journal
	before fileHeader    // what the last life has left
	lost   events.Event  // what is missing of that; zero: nothing
	alive  time.Duration // when it was last written that this one is there
	began  bool
	failed bool // the disk refused the last events
}

const (
	// eventsFlushDelay is how long events wait in a calm cluster, for those that come with them. Where it is not calm they
	// wait for that, up to eventsWait.
	eventsFlushDelay    = time.Second
	eventsMaxFlushDelay = 30 * time.Second
	// heartbeatInterval is how often a leader writes down that it is there: if everything is lost at once, nobody else knows.
	heartbeatInterval = time.Minute
	// eventsFlushTimeout is how long the end of Run waits for the disk.
	eventsFlushTimeout = time.Second
)

// Events are what this node remembers from a time on, oldest first; zero: everything. Of more than newest events only
// the last ones count; 0: all do. They are kept in the state folder, about a megabyte of them.
func (n *Node) Events(since time.Time, newest int) events.Lines {
	return n.eventLog.since(since, newest)
}

// EventsOn are what the node remembers that keeps its state on a disk, and that may have ended long ago.
func EventsOn(d Disk) []events.Event {
	j := journal{disk: d}
	j.open()
	return j.since(time.Time{}, 0).Parse()
}

// open goes on where the last life has ended. lived: there was one.
func (d *eventLog) open(lived bool) {
	d.name, d.disk = d.cfg.Name, d.deps.Disk
	lost, since := d.journal.open()
	if d.before, d.recorderState = d.head, d.head.recorderState; lost || lived && d.head.Alive.IsZero() {
		d.lost = events.Event{What: events.Forgot, Since: since}
	}
}

// startEvents tells of the begin of a life.
func (d *eventLog) startEvents(date time.Time) (all []events.Event) {
	e := events.Event{At: date.Round(time.Millisecond), Member: d.name, What: events.Started}
	if d.lost.What != "" {
		d.lost.At, d.lost.Member = e.At, d.name
		all = append(all, d.lost)
	}
	if h := d.before; !h.Over && !h.Alive.IsZero() {
		e.Last = &events.Last{Member: d.name, Epoch: h.Leads, Heard: h.Alive}
		e.Detail = "the agent's last life had ended without a word"
	}
	return append(all, e)
}

// recordCycle is told what the loop has seen and decided, and when this node last gave a promise.
func (d *eventLog) recordCycle(ctx context.Context, v policy.View, made policy.Decision, ended *rest.Operation,
	promised time.Duration) {
	now := d.host.Now()
	date := d.host.Date().Add(v.Now - now)
	if !d.began {
		d.began = true
		d.add(now, d.startEvents(date)...)
	}
	record, _, _, _ := d.lease.Record()
	all := d.recorder.cycle(cycleInput{View: v, Config: policy.Config{Dynamic: d.config.Dynamic}, decision: made,
		ended: ended,
		date:  date, changes: d.writeTracker.drain(), record: record, replayed: d.server.ReplayedAt, exitReason: d.server.whyEnded(),
		observedAt: now - d.server.age(), unseen: d.writeTracker.unseen, alive: d.before.Alive,
		started: d.server.PostmasterStart, promised: promised})
	if len(all) > 0 {
		d.add(now, all...)
	}
	d.reconcile(ctx, now, steady(made.Reason))
}

// reconcile has written what waits for it, when the time is right.
func (d *eventLog) reconcile(ctx context.Context, now time.Duration, calm bool) {
	waits := d.dirty != 0 && (calm && now-d.dirty >= eventsFlushDelay || now-d.dirty >= eventsMaxFlushDelay)
	lives := d.Leads != 0 && calm && now-d.alive >= heartbeatInterval
	if d.saving || !waits && !lives {
		return
	}
	d.saving, d.alive = true, now
	date, known := d.host.Date(), d.recorderState
	d.host.Go(func() {
		defer func() { d.saving = false }()
		d.logSaveError(d.save(ctx, date, known, false))
	})
}

func (d *eventLog) logSaveError(err error) {
	if err != nil && !d.failed {
		d.log.Warn("what this node remembers of the cluster's past cannot be kept: it is lost with the process",
			"error", err)
	}
	d.failed = err != nil
}

// lastContact is when another member was last heard of, which leads; zero: it was not yet.
func (d *eventLog) lastContact(leader string) time.Time {
	if leader == "" || leader != d.leader.name || leader == d.name {
		return time.Time{}
	}
	if d.leader.asked.After(d.leader.heard) {
		return d.leader.asked
	}
	return d.leader.heard
}

// recordDivergence is called before the data here is replaced, with what was set aside for it; nil: the decision has said it.
// It waits a moment for the disk: afterwards nobody could tell any more that there was something.
func (d *eventLog) recordDivergence(ctx context.Context, aside *events.Aside) {
	if aside != nil {
		d.Aside = aside
	}
	d.flush(ctx, false, eventsFlushTimeout)
}

// flush writes everything at once.
func (d *eventLog) flush(ctx context.Context, over bool, limit time.Duration) {
	if !d.host.Await(ctx, limit, func() bool { return !d.saving }) {
		return // the disk hangs
	}
	d.saving = true
	defer func() { d.saving = false }()
	date, known := d.host.Date(), d.recorderState
	d.logSaveError(d.withTimeout(ctx, limit, func(ctx context.Context) error { return d.save(ctx, date, known, over) }))
}

// close writes down that this life ends, and waits a moment for the disk: a short one if another agent is to go on,
// because nobody renews the lease meanwhile.
func (d *eventLog) close(ctx context.Context, why string, detaching bool) {
	date, limit := d.host.Date(), eventsFlushTimeout
	if detaching {
		limit /= 10
	}
	d.add(d.host.Now(), events.Event{At: date.Round(time.Millisecond), Member: d.name, What: events.Ended, Detail: why})
	d.flush(ctx, true, limit)
}

// exitReason are why Run returns.
func (n *Node) exitReason(err error) string {
	switch {
	case err != nil:
		return err.Error()
	case n.detaching:
		return "the agent ended for another one to go on; PostgreSQL was left as it was"
	}
	return "the agent was asked to end"
}

// add appends events to the log and passes them to Config.OnEvent.
func (d *eventLog) add(now time.Duration, all ...events.Event) {
	d.journal.add(now, all...)
	if d.cfg.OnEvent != nil {
		for _, e := range all {
			d.cfg.OnEvent(e)
		}
	}
}
