package check

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/diagnose/forecast"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// LostMajorityRemedy returns the remedy for an embedded DCS that the member survivor cannot read. snap is that member's
// last copy of the DCS, and may be empty. A member cannot distinguish lost machines from a partition, in which a recovery
// would create a second primary, so the text states the condition.
func LostMajorityRemedy(snap dcs.Snapshot, survivor string) string {
	const restore = "start a majority of the machines of the embedded DCS, or repair the network between them"
	voters := forecast.EmbeddedDCSVoters(snap)
	if !voters.Embedded() || survivor == "" {
		return restore + "; only if they are off for good, run `pgregent dcs recover` on a remaining member"
	}
	others := voters.Names
	state := cluster.FromSnapshot(snap)
	for _, m := range state.KnownMembers(true) {
		others = append(others, m.Name)
	}
	slices.Sort(others)
	others = slices.DeleteFunc(slices.Compact(others), func(name string) bool { return name == survivor })
	if len(others) == 0 {
		return "read the log of the embedded etcd on " + survivor
	}
	return fmt.Sprintf("%s; only if all other machines are off for good, run `pgregent dcs recover --lost %s` on %s",
		restore, strings.Join(others, ","), survivor)
}

// dcsRemedy returns the remedy for a DCS that this host cannot read.
func (e *evaluation) dcsRemedy() string {
	switch {
	case e.Copy == nil && e.EmbeddedDCS:
		return LostMajorityRemedy(e.Snapshot, "")
	case e.Copy == nil || !e.Copy.Stale:
	case forecast.EmbeddedDCSVoters(e.Snapshot).Embedded():
		return LostMajorityRemedy(e.Snapshot, e.Copy.By)
	}
	return "start the DCS servers or restore their quorum; check the network and the DCS section of the configuration"
}
