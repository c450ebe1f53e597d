package dcstest

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
)

// A store that takes almost a second per call still conforms: no case mistakes latency for a lost session.
func TestSlowStoreConforms(t *testing.T) {
	for name, c := range allCases() {
		if strings.HasPrefix(name, "Close/") { // these count goroutines
			continue
		}
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				w.srv = faultydcs.NewServer(dcs.ProcessClock())
				w.h.Advance, w.h.CallTimeout, w.h.RecoveryTimeout, w.h.StallTimeout = nil, 0, 0, 0
				w.setSlow(900 * time.Millisecond)
				if got := record(t, w.h, c); len(got) > 0 {
					t.Errorf("reported on a slow store: %q", got)
				}
			})
		})
	}
}
