package sim_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/pgregent/pgregent/internal/testing/sim"
)

// TestSeeds runs the fixed seeds of every configuration, or with -short the first eighth of them. None may fail.
func TestSeeds(t *testing.T) {
	for _, c := range sim.Configurations() {
		if testing.Short() {
			c.Seeds = (c.Seeds + 7) / 8
		}
		t.Run(c.Name, func(t *testing.T) {
			each(c.Seeds, func(seed uint64) bool {
				r := c.Run(seed)
				assert.NoError(t, r.Err, "seed %d", seed)
				if len(r.Violations) > 0 {
					r = sim.Minimize(r)
					t.Errorf("seed %d:\n# %s\n%s", seed, r.Violations[0], strings.Join(r.Commands, "\n"))
				}
				return true
			})
		})
	}
}
