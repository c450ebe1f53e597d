package proxy

import (
	"context"
	"sync"
)

// An announcement is a cutover that one stream reports.
type announcement struct {
	id          string
	acknowledge func() // starts the request on its first call, and does not wait for it
}

// SetPaused says whether the program has no open transaction on the primary, and holds new ones. While it does, the Watcher
// acknowledges every cutover, which ends the leader's wait for this program. See [WatchConfig.HasPool].
//
// The program should resume when the topology has a primary and no cutover, and in any case after a time limit.
func (w *Watcher) SetPaused(paused bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isPaused = paused
	w.acknowledgeIfPaused()
}

// recordCutover records the cutover that the member at url announces. id is empty if there is none. The caller holds w.mu.
func (w *Watcher) recordCutover(ctx context.Context, url, id string) {
	switch id {
	case w.cutovers[url].id:
	case "":
		delete(w.cutovers, url)
	default:
		w.cutovers[url] = announcement{id, sync.OnceFunc(func() {
			w.running.Go(func() { _, _ = w.checkIn(ctx, url, id) }) // After an error, the leader waits for its timeout and logs that.
		})}
		w.acknowledgeIfPaused()
	}
}

func (w *Watcher) acknowledgeIfPaused() {
	for _, a := range w.cutovers {
		if w.isPaused {
			a.acknowledge()
		}
	}
}
