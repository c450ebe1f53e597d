package simcluster_test

import (
	"flag"
	"testing"

	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
)

var _ = flag.Bool("rewrite", false, "update the recorded outputs of the scenarios")

// TestFound replays bugs that the simulation found, as scenarios on a model without random delays.
func TestFound(t *testing.T) { simcluster.Run(t, "testdata") }
