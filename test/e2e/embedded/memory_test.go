package embedded

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// dayOfWrites is the number of lease renewals in a day, at a loop_wait of 2 s.
const dayOfWrites = 43200

// TestEmbeddedMemory compares the memory of agent, guard and embedded etcd with that of Patroni and an etcd with default
// settings, in two clusters of three members that run side by side. With WRITES=43200, a day's worth, pgregent must use
// at most two thirds. That figure applies to the release build: set PGREGENT_BIN to the output of "make build".
func TestEmbeddedMemory(t *testing.T) {
	writes := number(t, "WRITES", 3000)
	settle := 5 * time.Second
	if writes >= dayOfWrites {
		settle = time.Minute
	}
	ours := rig.New(t, rig.Options{PGVersion: "18", Nodes: 3, StoreType: rig.EmbeddedStore, BootstrapDCS: quorumCommit})
	theirs := rig.New(t, rig.Options{PGVersion: "18", Nodes: 3, DCSServers: 3, EtcdArgs: defaultEtcd(),
		BootstrapDCS: "\n    ttl: 30\n    loop_wait: 10\n    retry_timeout: 10\n    synchronous_mode: quorum"})
	for _, n := range theirs.Nodes {
		n.UsePatroni()
	}
	ours.StartAll()
	theirs.StartAll()

	compare := func(when string) {
		rig.Sleep(t.Context(), settle) // the measurement period
		var agents, guards, etcds, patronis, defaults []int
		for i, n := range ours.Nodes {
			agents = append(agents, n.Cmd.Process.Pid)
			guards = append(guards, n.GuardPIDs()...)
			etcds = append(etcds, n.EtcdPIDs()...)
			patronis = append(patronis, theirs.Nodes[i].Cmd.Process.Pid)
			defaults = append(defaults, pidWithArgument(t, "--data-dir="+theirs.Etcd().Members[i].Dir+"/data"))
		}
		own := usage(t, "agent", agents) + usage(t, "guard", guards) + usage(t, "pgregent-etcd", etcds)
		other := usage(t, "Patroni", patronis) + usage(t, "etcd", defaults)
		t.Logf("%s: %.1f MB PSS per member against %.1f MB: %.2f", when, own, other, own/other)
		if writes >= dayOfWrites && own > other*2/3 {
			t.Errorf("%s: pgregent uses more than two thirds of the memory", when)
		}
	}
	compare("idle")
	rewriteKey(t, ours.Store, writes)
	rewriteKey(t, theirs.Store, writes)
	compare(fmt.Sprintf("after %d writes", writes))
}

// usage logs the mean memory of three processes, and returns their mean PSS in MB.
func usage(t *testing.T, name string, pids []int) float64 {
	t.Helper()
	require.Len(t, pids, 3, name)
	var pss, rss float64
	for _, pid := range pids {
		u, err := rig.ProcessUsage(pid)
		require.NoError(t, err)
		pss += float64(u.PSS) / 3e6
		rss += float64(u.RSS) / 3e6
	}
	t.Logf("  %-14s PSS %5.1f MB, RSS %5.1f MB", name, pss, rss)
	return pss
}

func pidWithArgument(t *testing.T, argument string) int {
	t.Helper()
	pids := rig.FindPIDs(func(_ int, dir string) bool {
		command, _ := os.ReadFile(dir + "/cmdline")
		return strings.Contains(string(command), argument+"\x00")
	})
	require.Len(t, pids, 1)
	return pids[0]
}

// rewriteKey writes a value of the size of a lease record or a member key, many times.
func rewriteKey(t *testing.T, s rig.Store, times int) {
	const writers = 8
	value := strings.Repeat("x", 300)
	var wg sync.WaitGroup
	for range writers {
		wg.Go(func() {
			for range times / writers {
				if !rig.Await(timeout, func() bool { return s.Put("../filler", value) == nil }) {
					t.Error("the DCS does not accept writes")
					return
				}
			}
		})
	}
	wg.Wait()
}
