package proxy

import (
	"context"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

// announcements holds the cutovers, or the preparations, that the streams report. The Watcher's mutex guards it.
type announcements struct {
	byURL   map[string]announcement
	isReady bool // the program has done what they ask for
}

type announcement struct {
	id          string
	acknowledge func(id string) // starts a request to the URL of this announcement, and does not wait for it
}

// SetPaused says whether the program has no open transaction on the primary, and holds new ones. While it does, the Watcher
// acknowledges every cutover, which ends the leader's wait for this program. See [WatchConfig.HasPool].
//
// The program should resume when the topology has a primary and no cutover, and in any case after a time limit.
func (w *Watcher) SetPaused(paused bool) { w.setReady(&w.cutovers, paused) }

// SetPrepared is like SetPaused for [Topology.Preparing]. It says whether the program has done what it can before a cutover, such as
// closing idle connections. The primary serves meanwhile, and the leader waits for up to 30 s, or 4 minutes in a requested
// switchover or restart.
func (w *Watcher) SetPrepared(prepared bool) { w.setReady(&w.preparations, prepared) }

// SetUnmoved says how many of the program's sessions would be closed if the primary stopped now. The leader repeats the number in its
// response to a switchover.
func (w *Watcher) SetUnmoved(sessions int) { w.unmoved.Store(int64(sessions)) }

func (w *Watcher) setReady(a *announcements, isReady bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a.isReady = isReady
	a.acknowledgeIfReady()
}

// recordAnnouncements records what the member at url announces in s. The caller holds w.mu.
func (w *Watcher) recordAnnouncements(ctx context.Context, url string, s topology.Snapshot) {
	acknowledge := func(id string) {
		w.running.Go(func() { _, _ = w.checkIn(ctx, url, id) }) // After an error, checkInDuring repeats it.
	}
	for a, id := range map[*announcements]string{&w.cutovers: s.Cutover, &w.preparations: s.Preparation} {
		if a.record(url, id, acknowledge) {
			w.running.Go(func() { w.checkInDuring(ctx, a, url, id) })
		}
	}
}

// record reports whether id, which is empty if there is no announcement, is a new one.
func (a *announcements) record(url, id string, acknowledge func(id string)) bool {
	switch id {
	case a.byURL[url].id:
		return false
	case "":
		delete(a.byURL, url)
		return false
	}
	if a.byURL == nil {
		a.byURL = map[string]announcement{}
	}
	a.byURL[url] = announcement{id, acknowledge}
	a.acknowledgeIfReady()
	return true
}

// acknowledgeIfReady sends each announcement's acknowledgment to all URLs that have announced one, not only to its own. The leader
// needs one for each stream. If a stream comes through a load balancer, a request to that URL may reach a different member.
func (a *announcements) acknowledgeIfReady() {
	if !a.isReady {
		return
	}
	for _, to := range a.byURL {
		for _, one := range a.byURL {
			to.acknowledge(one.id)
		}
	}
}

// checkInDuring shows the member at url that this program is alive, and how far it is, until an announcement has ended. Once the
// program is ready, each check-in repeats the acknowledgment, in case the first was lost.
func (w *Watcher) checkInDuring(ctx context.Context, a *announcements, url, id string) {
	for osproc.Sleep(ctx, topology.PrepareCheckInInterval) == nil {
		w.mu.Lock()
		isOver, isReady := a.byURL[url].id != id, a.isReady
		w.mu.Unlock()
		switch {
		case isOver:
			return
		case isReady:
			_, _ = w.checkIn(ctx, url, id)
		default:
			_, _ = w.checkIn(ctx, url, "")
		}
	}
}
