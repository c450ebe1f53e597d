package journal

import (
	"context"
	"log/slog"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/sched"
)

// Log is the node's persistent log of its own state changes and of leader changes, from which package events
// reconstructs incidents. No decision depends on it.
type Log struct {
	host         sched.Host
	log          *slog.Logger
	writeTracker *WriteTracker
	onEvent      func(events.Event) // may be nil; must not block

	recorder
	fileRing
	previousHeader fileHeader    // as the previous run left it
	gapEvent       events.Event  // describes a gap in the log; zero if there is none
	alive          time.Duration // when the heartbeat was last written
	began          bool
	failed         bool // the last write failed
}

// NewLog returns a Log. Call Open before recording events.
func NewLog(env component.Env, writeTracker *WriteTracker, onEvent func(events.Event)) *Log {
	return &Log{
		host:         env.Host,
		log:          env.Log,
		writeTracker: writeTracker,
		onEvent:      onEvent,
		recorder:     recorder{name: env.Self.Name},
		fileRing:     fileRing{disk: env.Disk},
	}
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

// ReadEvents returns the events stored on d. The node that wrote them need not be running.
func ReadEvents(d component.Disk) []events.Event {
	j := fileRing{disk: d}
	j.open()
	return j.Since(time.Time{}, 0).Parse()
}

// Open continues the log of the previous run. wasRunning reports whether there was one.
func (d *Log) Open(wasRunning bool) {
	lost, since := d.fileRing.open()
	if d.previousHeader, d.recorderState = d.head, d.head.recorderState; lost || wasRunning && d.head.Alive.IsZero() {
		d.gapEvent = events.Event{What: events.LogGap, Since: since}
	}
}

// startEvents returns the events that mark the start of the agent.
func (d *Log) startEvents(date time.Time) (all []events.Event) {
	e := events.Event{At: date.Round(time.Millisecond), Member: d.name, What: events.Started}
	if d.gapEvent.What != "" {
		d.gapEvent.At, d.gapEvent.Member = e.At, d.name
		all = append(all, d.gapEvent)
	}
	if h := d.previousHeader; !h.CleanExit && !h.Alive.IsZero() {
		e.Last = &events.PreviousLeader{Member: d.name, Epoch: h.WritableEpoch, LastSeen: h.Alive}
		e.Detail = "the previous agent process exited without recording a shutdown"
	}
	return append(all, e)
}

// RecordCycle records the events of an HA cycle.
func (d *Log) RecordCycle(ctx context.Context, m Cycle) {
	now := d.host.Now()
	date := d.host.Date().Add(m.Now - now)
	if !d.began {
		d.began = true
		d.add(now, d.startEvents(date)...)
	}
	m.date = date
	m.changes = d.writeTracker.drain()
	m.unseen = d.writeTracker.unseen
	m.alive = d.previousHeader.Alive
	all := d.recorder.cycle(m)
	for _, e := range all {
		logLeaderChange(d.log, e, d.takeover)
	}
	if len(all) > 0 {
		d.add(now, all...)
	}
	d.reconcile(ctx, now, steady(m.Decision.Reason))
}

// reconcile writes pending events or a heartbeat in the background when they are due.
func (d *Log) reconcile(ctx context.Context, now time.Duration, steadyState bool) {
	waits := d.dirty != 0 && (steadyState && now-d.dirty >= eventsFlushDelay || now-d.dirty >= eventsMaxFlushDelay)
	heartbeatDue := d.WritableEpoch != 0 && steadyState && now-d.alive >= heartbeatInterval
	if d.saving || !waits && !heartbeatDue {
		return
	}
	d.saving, d.alive = true, now
	date, known := d.host.Date(), d.recorderState
	d.host.Go(func() {
		defer func() { d.saving = false }()
		d.logSaveError(d.save(ctx, date, known, false))
	})
}

func (d *Log) logSaveError(err error) {
	if err != nil && !d.failed {
		d.log.Warn("failed to save event log", "error", err)
	}
	d.failed = err != nil
}

// LastContact returns the last sign of life of another member that is the leader, or the zero time if there was none.
func (d *Log) LastContact(leader string) time.Time {
	if leader == "" || leader != d.leader.name || leader == d.name {
		return time.Time{}
	}
	if d.leader.lastGrantRequest.After(d.leader.lastSeen) {
		return d.leader.lastGrantRequest
	}
	return d.leader.lastSeen
}

// RecordDivergence is called before the local data is replaced. divergence describes the preserved WAL, or is nil if
// the decision has already recorded it. It flushes the log, because the divergence cannot be detected afterwards.
func (d *Log) RecordDivergence(ctx context.Context, divergence *events.Divergence) {
	if divergence != nil {
		d.Divergence = divergence
	}
	d.flush(ctx, false, eventsFlushTimeout)
}

// flush writes the log synchronously, waiting at most timeout.
func (d *Log) flush(ctx context.Context, cleanExit bool, timeout time.Duration) {
	if !d.host.Await(ctx, timeout, func() bool { return !d.saving }) {
		return // The disk is stalled.
	}
	d.saving = true
	defer func() { d.saving = false }()
	date, known := d.host.Date(), d.recorderState
	d.logSaveError(sched.WithTimeout(ctx, d.host, timeout, func(ctx context.Context) error { return d.save(ctx, date, known, cleanExit) }))
}

// Close records that the agent is exiting and flushes the log. When detaching it waits less, because the lease is not
// renewed until the next agent runs.
func (d *Log) Close(ctx context.Context, why string, detaching bool) {
	date, limit := d.host.Date(), eventsFlushTimeout
	if detaching {
		limit /= 10
	}
	d.add(d.host.Now(), events.Event{At: date.Round(time.Millisecond), Member: d.name, What: events.AgentStopped, Detail: why})
	d.flush(ctx, true, limit)
}

// add appends events to the log and passes them to onEvent.
func (d *Log) add(now time.Duration, all ...events.Event) {
	d.fileRing.add(now, all...)
	if d.onEvent != nil {
		for _, e := range all {
			d.onEvent(e)
		}
	}
}
