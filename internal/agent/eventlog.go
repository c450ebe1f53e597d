package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/policy"
)

// eventLog is the node's persistent log of its own state changes and of leader changes, from which package events
// reconstructs incidents. No decision depends on it.
type eventLog struct {
	*base
	recorder
	journal
	before fileHeader    // as the previous run left it
	lost   events.Event  // describes a gap in the log; zero if there is none
	alive  time.Duration // when the heartbeat was last written
	began  bool
	failed bool // the last write failed
}

const (
	// eventsFlushDelay batches the writes of events in a stable cluster. In an unstable one, writes are deferred for up
	// to eventsMaxFlushDelay.
	eventsFlushDelay    = time.Second
	eventsMaxFlushDelay = 30 * time.Second
	// heartbeatInterval is how often a leader records that it is alive. If all members fail at once, that is the only
	// evidence of when it happened.
	heartbeatInterval = time.Minute
	// eventsFlushTimeout limits how long a synchronous flush waits for the disk.
	eventsFlushTimeout = time.Second
)

// Events returns this node's events since the given time, oldest first. The zero time selects all events. If newest is
// positive, only that many of the latest are returned. About a megabyte of events is kept in the state directory.
func (n *Node) Events(since time.Time, newest int) events.Lines {
	return n.eventLog.since(since, newest)
}

// ReadEvents returns the events stored on d. The node that wrote them need not be running.
func ReadEvents(d Disk) []events.Event {
	j := journal{disk: d}
	j.open()
	return j.since(time.Time{}, 0).Parse()
}

// open continues the log of the previous run. lived reports whether there was one.
func (d *eventLog) open(lived bool) {
	d.name, d.disk = d.cfg.Name, d.deps.Disk
	lost, since := d.journal.open()
	if d.before, d.recorderState = d.head, d.head.recorderState; lost || lived && d.head.Alive.IsZero() {
		d.lost = events.Event{What: events.LogGap, Since: since}
	}
}

// startEvents returns the events that mark the start of the agent.
func (d *eventLog) startEvents(date time.Time) (all []events.Event) {
	e := events.Event{At: date.Round(time.Millisecond), Member: d.name, What: events.Started}
	if d.lost.What != "" {
		d.lost.At, d.lost.Member = e.At, d.name
		all = append(all, d.lost)
	}
	if h := d.before; !h.Over && !h.Alive.IsZero() {
		e.Last = &events.PreviousLeader{Member: d.name, Epoch: h.Leads, Heard: h.Alive}
		e.Detail = "the previous agent process exited without recording a shutdown"
	}
	return append(all, e)
}

// recordCycle records the events of an HA cycle. promised is when this node last gave a failsafe grant.
func (d *eventLog) recordCycle(ctx context.Context, v policy.View, made policy.Decision, ended *api.Operation,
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

// reconcile writes pending events or a heartbeat in the background when they are due.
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
		d.log.Warn("failed to save event log", "error", err)
	}
	d.failed = err != nil
}

// lastContact returns the last sign of life of another member that is the leader, or the zero time if there was none.
func (d *eventLog) lastContact(leader string) time.Time {
	if leader == "" || leader != d.leader.name || leader == d.name {
		return time.Time{}
	}
	if d.leader.asked.After(d.leader.heard) {
		return d.leader.asked
	}
	return d.leader.heard
}

// recordDivergence is called before the local data is replaced. aside describes the preserved WAL, or is nil if the
// decision has already recorded it. It flushes the log, because the divergence cannot be detected afterwards.
func (d *eventLog) recordDivergence(ctx context.Context, aside *events.Divergence) {
	if aside != nil {
		d.Aside = aside
	}
	d.flush(ctx, false, eventsFlushTimeout)
}

// flush writes the log synchronously, waiting at most limit.
func (d *eventLog) flush(ctx context.Context, over bool, limit time.Duration) {
	if !d.host.Await(ctx, limit, func() bool { return !d.saving }) {
		return // The disk is stalled.
	}
	d.saving = true
	defer func() { d.saving = false }()
	date, known := d.host.Date(), d.recorderState
	d.logSaveError(d.withTimeout(ctx, limit, func(ctx context.Context) error { return d.save(ctx, date, known, over) }))
}

// close records that the agent is exiting and flushes the log. When detaching it waits less, because the lease is not
// renewed until the next agent runs.
func (d *eventLog) close(ctx context.Context, why string, detaching bool) {
	date, limit := d.host.Date(), eventsFlushTimeout
	if detaching {
		limit /= 10
	}
	d.add(d.host.Now(), events.Event{At: date.Round(time.Millisecond), Member: d.name, What: events.AgentStopped, Detail: why})
	d.flush(ctx, true, limit)
}

// exitReason describes why Run returns.
func (n *Node) exitReason(err error) string {
	switch {
	case err != nil:
		return err.Error()
	case n.detaching:
		return "the agent detached for a restart and left PostgreSQL running"
	}
	return "the agent was asked to stop"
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
