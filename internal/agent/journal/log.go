package journal

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/sched"
)

// Log is the node's persistent log of its own state changes and of leader changes, from which package events
// reconstructs incidents. No decision depends on it.
type Log struct {
	component.Env
	writeTracker *WriteTracker
	onEvent      func(events.Event) // may be nil; must not block

	recorder
	fileRing
	clock           clockHistory
	previousHeader  fileHeader    // the file header as the previous run left it
	gapEvent        events.Event  // describes a gap in the log; zero if there is none
	lastHeartbeatAt time.Duration // when the heartbeat was last written
	startRecorded   bool
	lastWriteFailed bool
}

// NewLog returns a Log. Call Open before recording events.
func NewLog(env component.Env, writeTracker *WriteTracker, onEvent func(events.Event)) *Log {
	return &Log{
		Env:          env,
		writeTracker: writeTracker,
		onEvent:      onEvent,
		recorder:     recorder{memberName: env.Self.Name},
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
	return j.EventsSince(time.Time{}, 0).Parse()
}

// Open continues the log of the previous run. wasRunning reports whether there was one.
func (d *Log) Open(wasRunning bool) {
	lost, since := d.fileRing.open()
	if d.previousHeader, d.recorderState = d.header, d.header.recorderState; lost || wasRunning && d.header.LastHeartbeatAt.IsZero() {
		d.gapEvent = events.Event{Kind: events.LogGap, Since: since}
	}
}

// agentStartEvents returns the events that mark the start of the agent.
func (d *Log) agentStartEvents(date time.Time) (all []events.Event) {
	e := events.Event{At: date.Round(time.Millisecond), Member: d.memberName, Kind: events.Started}
	if d.gapEvent.Kind != "" {
		d.gapEvent.At, d.gapEvent.Member = e.At, d.memberName
		all = append(all, d.gapEvent)
	}
	if h := d.previousHeader; !h.CleanExit && !h.LastHeartbeatAt.IsZero() {
		e.Last = &events.PreviousLeader{Member: d.memberName, Epoch: h.WritableEpoch, LastSeen: h.LastHeartbeatAt}
		if h.WritableEpoch != 0 { // The previous run may have written its heartbeat without having observed the server.
			e.Last.LastSeen = h.LastWritableAt
		}
		e.Detail = "the previous agent process exited without recording a shutdown"
	}
	return append(all, e)
}

// RecordCycle records the events of an HA cycle.
func (d *Log) RecordCycle(ctx context.Context, m CycleSnapshot) {
	now := d.Host.Now()
	d.clock = d.clock.with(now, d.Host.Date())
	date := d.clock.dateOf(m.Now)
	if !d.startRecorded {
		d.startRecorded = true
		d.add(now, d.agentStartEvents(date)...)
	}
	m.wallTime, m.clock = date, d.clock
	m.writeTransitions = d.writeTracker.drainTransitions()
	m.stopRequestedAt = d.writeTracker.stopRequestedAt
	m.previousHeartbeatAt = d.previousHeader.LastHeartbeatAt
	all := d.recorder.eventsForCycle(m)
	if d.writeTracker.acceptsWrites && d.WritableEpoch != 0 {
		d.LastWritableAt = m.wallTimeOf(d.writeTracker.confirmedAt)
	}
	for _, e := range all {
		logLeaderChange(d.Log, e, d.takeover)
	}
	if len(all) > 0 {
		d.add(now, all...)
	}
	d.flushIfDue(ctx, now, isSteadyState(m.Decision.Reason))
}

// flushIfDue writes pending events or a heartbeat in the background when they are due.
func (d *Log) flushIfDue(ctx context.Context, now time.Duration, steadyState bool) {
	waits := d.dirtySince != 0 && (steadyState && now-d.dirtySince >= eventsFlushDelay || now-d.dirtySince >= eventsMaxFlushDelay)
	heartbeatDue := d.WritableEpoch != 0 && steadyState && now-d.lastHeartbeatAt >= heartbeatInterval
	if d.saving || !waits && !heartbeatDue {
		return
	}
	d.saving, d.lastHeartbeatAt = true, now
	date, known := d.Host.Date(), d.recorderState
	d.Host.Go(func() {
		defer func() { d.saving = false }()
		d.logSaveError(d.save(ctx, date, known, false))
	})
}

func (d *Log) logSaveError(err error) {
	if err != nil && !d.lastWriteFailed {
		d.Log.Warn("failed to save event log", "error", err)
	}
	d.lastWriteFailed = err != nil
}

// WritableAt returns when the local server was last seen accepting writes. It reports false if the server has stopped since.
func (d *Log) WritableAt() (time.Time, bool) {
	d.clock = d.clock.with(d.Host.Now(), d.Host.Date())
	return d.clock.dateOf(d.writeTracker.confirmedAt), d.writeTracker.acceptsWrites
}

// LastLeaderContact returns the last sign of life of another member that is the leader, or the zero time if there was
// none.
func (d *Log) LastLeaderContact(leader string) time.Time {
	if leader == "" || leader != d.lastLeader.name || leader == d.memberName {
		return time.Time{}
	}
	if d.lastLeader.lastGrantRequestAt.After(d.lastLeader.lastSeenAt) {
		return d.lastLeader.lastGrantRequestAt
	}
	return d.lastLeader.lastSeenAt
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
	if !d.Host.Await(ctx, timeout, func() bool { return !d.saving }) {
		return // An earlier write has not returned, so the disk is stalled.
	}
	d.saving = true
	defer func() { d.saving = false }()
	date, known := d.Host.Date(), d.recorderState
	d.logSaveError(sched.RunWithTimeout(ctx, d.Host, timeout, func(ctx context.Context) error {
		return d.save(ctx, date, known, cleanExit)
	}))
}

// Close records that the agent is exiting and flushes the log. When detaching it waits less, because the lease is not
// renewed until the next agent runs.
func (d *Log) Close(ctx context.Context, why string, detaching bool) {
	date, limit := d.Host.Date(), eventsFlushTimeout
	if detaching {
		limit /= 10
	}
	d.add(d.Host.Now(), events.Event{At: date.Round(time.Millisecond), Member: d.memberName, Kind: events.AgentStopped, Detail: why})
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
