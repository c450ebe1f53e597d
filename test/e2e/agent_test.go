package e2e

import (
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/guardclient"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestAgentKilled kills the leader's agent. If it restarts within a second, clients are unaffected. Otherwise its guard
// shuts PostgreSQL down and another member takes over long before the lease expires.
func TestAgentKilled(t *testing.T) {
	rounds := 2
	if os.Getenv("PROVE") == "full" {
		rounds = 20
	}
	for name, mode := range map[string]string{"asynchronous": "", "quorum": "\n    synchronous_mode: quorum"} {
		t.Run(name, func(t *testing.T) {
			c := rig.New(t, rig.Options{PGVersion: "18", Nodes: 3, BootstrapDCS: fastConfig + mode, Scope: name})
			c.StartAll()
			c.AwaitReady()
			load := []*rig.Writer{c.StartWriter(), c.StartWriter(), c.StartWriter()}
			w := load[0]
			var outages, elsewhere []time.Duration
			for range rounds {
				old, began := c.AwaitReady(), time.Now()
				old.Kill()
				other := c.StartWriterOn(c.OtherNodes(old))
				elsewhere = append(elsewhere, other.FirstAckAt().Sub(began).Round(time.Millisecond))
				other.Stop()
				outages = append(outages, w.AwaitLongestOutage(began, 40*time.Second).Round(time.Millisecond))
				require.Zero(t, w.LostWrites())
				old.Start()
			}
			t.Logf("agent not restarted: writes resumed on another member after %v, outage %v", elsewhere, outages)
			require.Less(t, middle(elsewhere), 4*time.Second, "expected about 2 s on an idle machine")
			require.Less(t, slices.Max(elsewhere), 10*time.Second)

			outages = nil
			for tries := 0; len(outages) < rounds; tries++ {
				require.Less(t, tries, rounds+10, "the agent repeatedly took longer than a second to start")
				old, began, failures := c.AwaitReady(), time.Now(), w.Failures()
				old.Kill()
				old.Start()
				back := rig.Eventually(t, 10*time.Second, "the agent responds", func() bool {
					pid, _ := guardclient.AgentPID(t.Context(), old.DataDir+".pgregent")
					return pid != 0
				})
				if back > 800*time.Millisecond {
					t.Logf("the agent took %v to start; the machine is busy", back)
					continue
				}
				rig.Eventually(t, 10*time.Second, "the member is the leader again", old.IsPrimary)
				outages = append(outages, w.AwaitLongestOutage(began, 20*time.Second).Round(time.Millisecond))
				require.Equal(t, failures, w.Failures(), "a write failed")
			}
			t.Logf("agent restarted: longest gap between commits %v", outages)

			old, failures := c.AwaitReady(), w.Failures()
			server := old.PostmasterPID()
			require.NoError(t, old.Cmd.Process.Signal(syscall.SIGUSR2)) // detach: an announced exit
			old.Wait(20 * time.Second)
			rig.Sleep(t.Context(), 2*time.Second) // how long the agent is down
			old.Start()
			rig.Eventually(t, 10*time.Second, "the member is the leader again", old.IsPrimary)
			require.Equal(t, []int{server, failures}, []int{old.PostmasterPID(), w.Failures()}, "the leader must not change")

			for _, w := range load {
				w.Stop()
				require.Zero(t, w.LostWrites())
			}
		})
	}
}
