package settings

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHBAVersionsInEffect(t *testing.T) {
	// A step is one read. Its times are in seconds.
	type step struct {
		text                  string
		changed, loaded, read int64
		isValid               bool
	}
	started := step{"old", 1, 2, 10, true}
	for _, c := range []struct {
		name  string
		steps []step
		want  []string // nil: unknown
	}{
		{"Loaded", []step{started}, []string{"old"}},
		{"NotReloaded", []step{started, {"new", 11, 2, 12, true}, {"new", 11, 2, 99, true}}, []string{"new", "old"}},
		{"FailedReload", []step{started, {"new", 11, 12, 13, false}, {"new", 11, 12, 99, false}}, []string{"new", "old"}},
		{"TypoFixedWithoutReload", []step{started, {"bad", 11, 12, 13, false}, {"new", 14, 12, 99, true}}, []string{"bad", "new", "old"}},
		{"JustReloaded", []step{started, {"new", 11, 12, 13, true}}, []string{"new", "old"}},
		{"Reloaded", []step{started, {"new", 11, 12, 13, true}, {"new", 11, 12, 18, true}}, []string{"new"}},
		{"LinkToOlderFile", []step{started, {"new", 0, 2, 12, true}, {"new", 0, 2, 99, true}}, []string{"new", "old"}},
		{"UnseenVersion", []step{started, {"old", 12, 11, 13, true}}, nil},
		{"AgentRestartedBeforeReload", []step{{"new", 11, 2, 12, true}}, nil},
		{"AgentRestartedAfterFailedReload", []step{{"new", 11, 12, 13, false}}, nil},
		{"AgentRestartedThenReloaded", []step{{"new", 11, 2, 12, true}, {"new", 11, 13, 14, true}}, []string{"new"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var h hbaVersions
			for _, s := range c.steps {
				h.recordFile(hbaFile{text: s.text, changedAt: time.Unix(s.changed, 0), readAt: time.Unix(s.read, 0)})
				h.recordLoad(hbaLoad{At: time.Unix(s.loaded, 0), IsValid: s.isValid})
			}
			got, err := h.inEffect()
			require.Equal(t, c.want, got)
			require.Equal(t, c.want == nil, err != nil)
		})
	}
}
