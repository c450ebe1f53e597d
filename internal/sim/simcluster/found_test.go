package simcluster_test

import (
	"flag"
	"testing"

	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

var _ = flag.Bool("rewrite", false, "record what happens in the stories")

// TestFound replays what the simulation found, as stories on a calm model.
func TestFound(t *testing.T) { simcluster.Run(t, "testdata") }
