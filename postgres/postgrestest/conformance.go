package postgrestest

import (
	"testing"

	"github.com/pgregent/pgregent/postgres"
)

// RunConformance runs the conformance suite for a Controller of real servers: the cases for the core, and those for
// each capability that the controller declares. It creates clusters of up to three servers, and starts, promotes,
// kills, freezes, disconnects and rejoins them. It takes a minute or two.
//
// There are cases for Bootstrap, Clone, Rewind and Slots. The other capabilities are not checked.
func RunConformance(t *testing.T, h Harness) {
	t.Helper()
	caps := newNode(t, h, "probe").caps
	for _, group := range conformanceGroups(caps) {
		if !group.supported {
			t.Logf("%s: the controller lacks a capability that these cases need", group.name)
			continue
		}
		t.Run(group.name, func(t *testing.T) {
			for _, c := range group.cases {
				if c.perVersion || !h.Brief {
					t.Run(c.name, func(t *testing.T) { c.run(t, h) })
				}
			}
		})
	}
}

// conformanceGroup holds the cases that need the same capabilities.
type conformanceGroup struct {
	name      string
	supported bool
	cases     []conformanceCase
}

type conformanceCase struct {
	name       string
	run        func(*testing.T, Harness)
	perVersion bool // the outcome may depend on the PostgreSQL version
}

func conformanceGroups(caps postgres.Capabilities) []conformanceGroup {
	return []conformanceGroup{
		{"Core", true, []conformanceCase{
			{"Primary", testPrimaryStatus, false},
			{"Follow", testFollowNewLeader, true},
			{"Crash", testCrashDivergence, true},
			{"NotRunning", testNotRunning, false},
			{"Starting", testStuckStarting, false},
			{"Frozen", testFrozen, false},
			{"WrongPassword", testWrongPassword, false},
			{"GarbagePID", testCorruptPIDFile, false},
		}},
		{"Bootstrap", caps.Bootstrap != nil, []conformanceCase{
			{"Initdb", testBootstrap, true},
		}},
		{"Clone", caps.Clone != nil, []conformanceCase{
			{"Clone", testClone, true},
			{"Interrupted", testCloneInterrupted, false},
			{"ForeignCluster", testCloneForeignCluster, false},
		}},
		{"Rewind", caps.Rewind != nil, []conformanceCase{
			{"Diverged", testRewindDiverged, true},
			{"NotDiverged", testRewindNotNeeded, true},
			{"ForeignCluster", testRewindForeignCluster, false},
		}},
		{"RewindAndClone", caps.Rewind != nil && caps.Clone != nil, []conformanceCase{
			{"Interrupted", testRewindInterrupted, false},
			{"SameTimeline", testConflictingTimeline, true},
		}},
		{"Slots", caps.Slots != nil, []conformanceCase{
			{"Physical", testSlots, true},
		}},
	}
}
