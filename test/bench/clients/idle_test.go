package clients

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

const (
	// idleSettleTime covers the work that follows a start, such as etcd's first snapshot and the last WAL of the setup.
	idleSettleTime = 90 * time.Second
	// idlePeriod contains every task that runs once a minute.
	idlePeriod = time.Minute
)

// idlePrograms are the programs whose CPU time counts. PostgreSQL's does not.
var idlePrograms = []string{"pgregent", "pgregent-etcd", "pgregent-guard", "pgregent-deputy"}

// BenchmarkIdleCPU compares the CPU time of an idle default cluster with that of an earlier build. Both run at once, because
// the cost of a wakeup depends on what else the machine is doing.
func BenchmarkIdleCPU(b *testing.B) {
	clusters := newCurrentAndBaseline(b)
	rig.Sleep(b.Context(), idleSettleTime)
	var totals [2][]float64
	byProgram := [2]map[string][]float64{{}, {}}
	for range *repetitions {
		before := [2]map[string]rig.Usage{clusters[0].usage(), clusters[1].usage()}
		began := time.Now()
		rig.Sleep(b.Context(), idlePeriod)
		minutes := time.Since(began).Minutes()
		for i, c := range clusters {
			total := 0.0
			for program, after := range c.usage() {
				used := (after.CPU - before[i][program].CPU).Seconds() / minutes
				byProgram[i][program] = append(byProgram[i][program], used)
				total += used
			}
			totals[i] = append(totals[i], total)
		}
	}

	for i, c := range clusters {
		usage := c.usage()
		for _, program := range idlePrograms {
			printFigure(buildNames[i]+": CPU time per minute, "+program, "s", byProgram[i][program])
			fmt.Printf("%s: memory (PSS) per member, %s: %.1f MB\n", buildNames[i], program,
				float64(usage[program].PSS)/1e6/float64(len(c.Members)))
		}
		printFigure(buildNames[i]+": CPU time per minute, total", "s", totals[i])
	}
	// Medians would omit the tasks that run less than once a minute.
	atMost("idle CPU time relative to the baseline", sum(totals[0])/sum(totals[1]), 0.5)
}

func sum(values []float64) (total float64) {
	for _, v := range values {
		total += v
	}
	return total
}

// buildNames names the results of newCurrentAndBaseline.
var buildNames = [2]string{"current", "baseline"}

// newCurrentAndBaseline starts a cluster of the current build, and one of the build that -baseline names. options are passed to
// pgregent init.
func newCurrentAndBaseline(b *testing.B, options ...string) [2]*cluster {
	if *baselineDir == "" {
		b.Skip("-baseline is not set")
	}
	machines := rig.NewSwitch(b, 6)
	return [2]*cluster{newCluster(b, machines[:3], "", options...), newCluster(b, machines[3:], *baselineDir, options...)}
}

// usage returns the sum over all members for each of idlePrograms.
func (c *cluster) usage() map[string]rig.Usage {
	sums := map[string]rig.Usage{}
	for _, m := range c.Members {
		var found []string
		for _, pid := range slices.Compact(slices.Sorted(slices.Values(append(m.PIDs(), m.DaemonPID())))) {
			name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)) // A PostgreSQL process may have exited.
			program := strings.TrimSpace(string(name))
			if !slices.Contains(idlePrograms, program) {
				continue
			}
			u, err := rig.ProcessUsage(pid)
			require.NoError(c.b, err)
			total := sums[program]
			total.CPU += u.CPU + u.ChildCPU
			total.PSS += u.PSS
			sums[program] = total
			found = append(found, program)
		}
		if c.ProgramDir != "" && !slices.Contains(found, "pgregent-deputy") { // An earlier build may have none.
			found = append(found, "pgregent-deputy")
		}
		require.ElementsMatch(c.b, idlePrograms, found, "the processes of %s", m.Name)
	}
	return sums
}
