package backups

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/backup"
)

func TestNextRun(t *testing.T) {
	const berlin = "Europe/Berlin" // Its clocks change on 2026-03-29 and 2026-10-25.
	for name, c := range map[string]struct {
		at, zone   string
		interval   time.Duration
		last, want string
	}{
		"no time of day":           {"", "", day, "2026-01-01T14:37:00Z", "2026-01-02T14:37:00Z"},
		"on time":                  {"02:00", "", day, "2026-01-01T02:00:00Z", "2026-01-02T02:00:00Z"},
		"after a backup by hand":   {"02:00", berlin, day, "2026-01-01T14:37:00Z", "2026-01-02T01:00:00Z"},
		"later on the same day":    {"23:30", "America/Los_Angeles", day, "2026-01-01T14:37:00Z", "2026-01-02T07:30:00Z"},
		"weekly":                   {"02:00", berlin, 7 * day, "2026-01-01T01:00:04Z", "2026-01-08T01:00:00Z"},
		"week with a longer day":   {"04:00", berlin, 7 * day, "2026-10-20T02:00:04Z", "2026-10-27T03:00:00Z"},
		"hour that does not exist": {"02:30", berlin, day, "2026-03-28T01:30:04Z", "2026-03-29T01:30:00Z"},
		"hour that repeats":        {"02:30", berlin, day, "2026-10-25T01:30:04Z", "2026-10-26T01:30:00Z"},
		"four times a day":         {"02:00", "", 6 * time.Hour, "2026-01-01T08:00:04Z", "2026-01-01T14:00:00Z"},
		"before the time of day":   {"08:00", "", 6 * time.Hour, "2026-01-01T01:00:00Z", "2026-01-01T02:00:00Z"},
		"uneven interval":          {"02:00", "", 10 * time.Hour, "2026-01-01T22:00:04Z", "2026-01-02T02:00:00Z"},
	} {
		p := backup.Policy{At: c.at, Zone: c.zone}
		require.NoError(t, p.Validate(), name)
		last, err := time.Parse(time.RFC3339, c.last)
		require.NoError(t, err, name)
		assert.Equal(t, c.want, nextRun(p, last, c.interval).UTC().Format(time.RFC3339), name)
	}
	for _, p := range []backup.Policy{{At: "2am"}, {At: "24:00"}, {At: "02:00", Zone: "CEST"}, {At: "02:00", Zone: "Local"}, {Zone: berlin}} {
		assert.Error(t, p.Validate(), "%+v", p)
	}
}
