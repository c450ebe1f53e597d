package agent

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// formerRemote is the cluster that this one followed until it was promoted. Nobody there may know of that: a site that was
// cut off, or is back, takes writes as it did before, and the two drift apart. They have no store in common, so the
// leader here asks, and shows it.
type formerRemote struct {
	*base
	lineage *lineage

	asking bool
	asked  time.Duration // when it was asked last
}

const (
	subjectFormer      = "former cluster"
	formerPollInterval = 10 * time.Second
	// formerPollPeriod is how long after the promotion it is asked: by then the addresses may be somebody else's.
	formerPollPeriod = 30 * 24 * time.Hour
)

// reconcile remembers who is followed, and asks him once he is not any more.
func (f *formerRemote) reconcile(ctx context.Context) {
	now, date := f.host.Now(), f.host.Date()
	if f.config.StandbyCluster {
		f.lineage.setFollowed(followed{Host: f.config.Remote.Host, Port: f.config.Remote.Port})
	}
	to := f.lineage.Followed
	if _, leads := f.lease.Open(); !leads || f.config.StandbyCluster || to.Host == "" ||
		f.server.Role != postgres.RolePrimary {
		f.problems.set(subjectFormer, "")
		return
	}
	if to.Until.IsZero() {
		to.Until = date.Add(formerPollPeriod)
		f.lineage.setFollowed(to)
	}
	switch {
	case date.After(to.Until):
		f.lineage.setFollowed(followed{})
		return
	case f.asking || f.asked != 0 && now-f.asked < formerPollInterval:
		return
	}
	f.asking, f.asked = true, now
	f.host.Go(func() {
		call, cancel := f.host.Within(ctx, 2*probeTimeout)
		defer cancel()
		got, err := f.postgres.Identify(call, postgres.Source{Name: "the cluster that was followed", Host: to.Host,
			Port: to.Port, Outside: true})
		f.post(func() { f.handleResult(to, got, err) })
	})
}

// handleResult takes the answer in. A replica there is no good sign by itself: its site may be about to come back.
func (f *formerRemote) handleResult(to followed, got postgres.Line, err error) {
	f.asking = false
	text := ""
	switch {
	case to != f.lineage.Followed || err != nil:
	case got.SystemID != f.server.Control.SystemID,
		got.Replica && got.Other == 0 && got.Position.Timeline >= f.server.Timeline: // it follows this cluster
		f.lineage.setFollowed(followed{})
	case !got.Replica:
		host, port, _ := f.store.Address()
		text = fmt.Sprintf("the cluster at %s port %d, which this one followed until it was promoted, takes writes as well, and the two drift apart: keep clients away from it, and have it follow this one (pgregent demote-cluster -c ITS-FILE --host %s --port %d)", to.Host, to.Port, host, port)
	}
	f.problems.set(subjectFormer, text)
}
