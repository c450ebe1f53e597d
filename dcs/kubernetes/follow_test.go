package kubernetes

import (
	"testing"

	"github.com/pgregent/pgregent/dcs"
)

// A timer or a new watch makes the informer process the same view again, while other goroutines read it without a lock.
func TestPublishedViewIsNotModified(t *testing.T) {
	published := &clusterView{}
	f := &informer{store: &Store{clock: dcs.ProcessClock()}, view: published}
	if _, err := f.notifyChangedWatches(t.Context(), published, 0); err != nil {
		t.Fatal(err)
	}
	if published.items != nil {
		t.Error("the published view was modified")
	}
	if f.view.items == nil {
		t.Error("the keys of the new view were not derived")
	}
}
