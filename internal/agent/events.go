package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/ha/rest"
)

// diary is what this node remembers of itself and of who led, for an account of what happened (see package events).
// Nothing is decided by it.
type diary struct {
	*base
	recorder
	journal
	before head          // what the last life has left
	lost   events.Event  // what is missing of that; zero: nothing
	alive  time.Duration // when it was last written that this one is there
	began  bool
	failed bool // the disk refused the last events
}

const (
	// eventsRest is how long events wait in a calm cluster, for those that come with them. Where it is not calm they
	// wait for that, up to eventsWait.
	eventsRest = time.Second
	eventsWait = 30 * time.Second
	// aliveEvery is how often a leader writes down that it is there: if everything is lost at once, nobody else knows.
	aliveEvery = time.Minute
	// eventsEnd is how long the end of Run waits for the disk.
	eventsEnd = time.Second
)

// Events are what this node remembers from a time on, oldest first; zero: everything. Of more than newest events only
// the last ones count; 0: all do. They are kept in the state folder, about a megabyte of them.
func (n *Node) Events(since time.Time, newest int) events.Lines { return n.diary.since(since, newest) }

// EventsOn are what the node remembers that keeps its state on a disk, and that may have ended long ago.
func EventsOn(d Disk) []events.Event {
	j := journal{disk: d}
	j.open()
	return j.since(time.Time{}, 0).Parse()
}

// open goes on where the last life has ended. lived: there was one.
func (d *diary) open(lived bool) {
	d.name, d.disk = d.cfg.Name, d.around.Disk
	lost, since := d.journal.open()
	if d.before, d.recall = d.head, d.head.recall; lost || lived && d.head.Alive.IsZero() {
		d.lost = events.Event{What: events.Forgot, Since: since}
	}
}

// starts tells of the begin of a life.
func (d *diary) starts(date time.Time) (all []events.Event) {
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

// turned is told what the loop has seen and decided, and when this node last gave a promise.
func (d *diary) turned(ctx context.Context, v policy.View, made policy.Decision, ended *rest.Operation,
	promised time.Duration) {
	now := d.host.Now()
	date := d.host.Date().Add(v.Now - now)
	if !d.began {
		d.began = true
		d.add(now, d.starts(date)...)
	}
	record, _, _, _ := d.lease.Record()
	all := d.recorder.turn(moment{View: v, Config: policy.Config{Dynamic: d.config.Dynamic}, decision: made,
		ended: ended,
		date:  date, changes: d.spells.take(), record: record, replayed: d.server.ReplayedAt, said: d.server.whyEnded(),
		looked: now - d.server.age(), unseen: d.spells.unseen, alive: d.before.Alive,
		started: d.server.PostmasterStart, promised: promised})
	if len(all) > 0 {
		d.add(now, all...)
	}
	d.tend(ctx, now, steady(made.Reason))
}

// tend has written what waits for it, when the time is right.
func (d *diary) tend(ctx context.Context, now time.Duration, calm bool) {
	waits := d.dirty != 0 && (calm && now-d.dirty >= eventsRest || now-d.dirty >= eventsWait)
	lives := d.Leads != 0 && calm && now-d.alive >= aliveEvery
	if d.saving || !waits && !lives {
		return
	}
	d.saving, d.alive = true, now
	date, known := d.host.Date(), d.recall
	d.host.Go(func() {
		defer func() { d.saving = false }()
		d.wrote(d.save(ctx, date, known, false))
	})
}

func (d *diary) wrote(err error) {
	if err != nil && !d.failed {
		d.log.Warn("what this node remembers of the cluster's past cannot be kept: it is lost with the process",
			"error", err)
	}
	d.failed = err != nil
}

// heardOf is when another member was last heard of, which leads; zero: it was not yet.
func (d *diary) heardOf(leader string) time.Time {
	if leader == "" || leader != d.leader.name || leader == d.name {
		return time.Time{}
	}
	if d.leader.asked.After(d.leader.heard) {
		return d.leader.asked
	}
	return d.leader.heard
}

// replaces is called before the data here is replaced, with what was set aside for it; nil: the decision has said it.
// It waits a moment for the disk: afterwards nobody could tell any more that there was something.
func (d *diary) replaces(ctx context.Context, aside *events.Aside) {
	if aside != nil {
		d.Aside = aside
	}
	d.keep(ctx, false, eventsEnd)
}

// keep writes everything at once.
func (d *diary) keep(ctx context.Context, over bool, limit time.Duration) {
	if !d.host.Await(ctx, limit, func() bool { return !d.saving }) {
		return // the disk hangs
	}
	d.saving = true
	defer func() { d.saving = false }()
	date, known := d.host.Date(), d.recall
	d.wrote(d.within(ctx, limit, func(ctx context.Context) error { return d.save(ctx, date, known, over) }))
}

// close writes down that this life ends, and waits a moment for the disk: a short one if another agent is to go on,
// because nobody renews the lease meanwhile.
func (d *diary) close(ctx context.Context, why string, detaching bool) {
	date, limit := d.host.Date(), eventsEnd
	if detaching {
		limit /= 10
	}
	d.add(d.host.Now(), events.Event{At: date.Round(time.Millisecond), Member: d.name, What: events.Ended, Detail: why})
	d.keep(ctx, true, limit)
}

// lastWords are why Run returns.
func (n *Node) lastWords(err error) string {
	switch {
	case err != nil:
		return err.Error()
	case n.detaching:
		return "the agent ended for another one to go on; PostgreSQL was left as it was"
	}
	return "the agent was asked to end"
}

// add appends events to the log and passes them to Config.OnEvent.
func (d *diary) add(now time.Duration, all ...events.Event) {
	d.journal.add(now, all...)
	if d.cfg.OnEvent != nil {
		for _, e := range all {
			d.cfg.OnEvent(e)
		}
	}
}
