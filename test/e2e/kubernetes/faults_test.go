//go:build linux

package kubernetes

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// fault happens to the leader of a healthy cluster, and ends by itself.
type fault struct {
	cluster
	pod
	client *rig.Writer // writes through the Service
}

// awaitSuccessor waits until the Service leads to another primary than the one before the fault.
func (f fault) awaitSuccessor() {
	f.Helper()
	before := f.client.Commits()[0].Server
	f.awaitCommit(f.client, "a new primary commits", func(c rig.Commit) bool { return c.Server > before })
}

// requireGuideFindsPrimary runs the command with which the guide selects the primary's Pod.
func (f fault) requireGuideFindsPrimary() {
	f.Helper()
	guide, err := os.ReadFile("../../../docs/kubernetes.md")
	require.NoError(f, err)
	command := regexp.MustCompile(`"\$\(kubectl (.+)\)" -- psql`).FindStringSubmatch(string(guide))
	require.NotNil(f, command)
	primary := f.kubectl(strings.Fields(command[1])...)
	require.Equal(f, "f", strings.TrimSpace(f.kubectl("exec", primary, "--", "psql", "-Atc", "SELECT pg_is_in_recovery()")))
}

var faults = []struct {
	name   string
	inject func(f fault)
}{
	{"deletion", func(f fault) {
		f.kubectl("delete", "pod", f.name)
		f.awaitSuccessor()
	}},
	{"forced deletion", func(f fault) {
		f.kubectl("delete", "pod", f.name, "--force")
		// If the new Pod runs before the lease has expired, and has the most WAL, it resumes on the same timeline.
		require.NotEqual(f, f.containerID, f.leader().containerID)
	}},
	{"forced deletion without a kubelet", func(f fault) {
		f.lab("stop", f.node, "kubelet")
		defer f.lab("start", f.node, "kubelet")
		f.kubectl("delete", "pod", f.name, "--force")
		f.awaitSuccessor()
	}},
	{"eviction", func(f fault) {
		defer f.kubectl("uncordon", f.node)
		f.kubectl("drain", f.node, "--delete-emptydir-data")
		f.awaitSuccessor()
	}},
	{"rollout", func(f fault) {
		f.kubectl("rollout", "restart", "statefulset/demo")
		f.kubectl("rollout", "status", "statefulset/demo")
	}},
	{"killed container", func(f fault) {
		f.lab("on", f.node, "ctr", "-n", "k8s.io", "tasks", "kill", "--all", "--signal", "KILL", f.containerID)
		f.awaitSuccessor() // The restarted agent could lead again only after the ttl.
	}},
	{"crashed node", func(f fault) {
		f.lab("crash", f.node)
		defer f.lab("boot", f.node)
		f.awaitSuccessor()
		f.requireGuideFindsPrimary()
	}},
	{"partitioned node", func(f fault) {
		f.lab("link", f.node, "down")
		defer f.lab("link", f.node, "up")
		f.awaitSuccessor()
	}},
	{"canceled commit", func(f fault) {
		onLeader := func(statement string) string { return f.kubectl("exec", f.name, "--", "psql", "-XAtqc", statement) }
		f.kubectl("exec", f.name, "--", "sh", "-c", "kill -STOP "+onLeader("SELECT string_agg(pid::text, ' ') FROM pg_stat_replication"))
		result := make(chan error, 1)
		go func() {
			_, err := f.tryKubectl("exec", f.name, "--", "psql", "-XAtqc", "INSERT INTO commits VALUES ('canceled')")
			result <- err
		}()
		const backend = " FROM pg_stat_activity WHERE query LIKE 'INSERT%canceled%' AND state = 'active' AND wait_event "
		for _, step := range []string{"SELECT pg_cancel_backend(pid)" + backend + "= 'SyncRep'", "SELECT true" + backend + "IS NULL"} {
			f.await(step, func() error {
				require.Empty(f, result, "the commit has returned without a standby")
				if onLeader(step) == "" {
					return errors.New("there is no such backend")
				}
				return nil
			})
		}
		require.Equal(f, "0", strings.TrimSpace(onLeader("SELECT count(*) FROM commits WHERE id = 'canceled'")))
		require.Empty(f, result, "the commit has returned without a standby")
		f.lab("on", f.node, "ctr", "-n", "k8s.io", "tasks", "kill", "--all", "--signal", "KILL", f.containerID)
		f.awaitSuccessor()
		require.Error(f, <-result, "a lost commit is reported as successful")
	}},
	{"stopped API server", func(f fault) {
		const ttl = 8 * time.Second
		f.lab("stop", "cp", "apiserver")
		defer f.lab("start", "cp", "apiserver")
		expired := time.Now().Add(2 * ttl)
		f.awaitCommit(f.client, "the primary commits long after its last renewal", func(c rig.Commit) bool { return c.Sent.After(expired) })
	}},
	{"lost volume", func(f fault) {
		f.lab("volumes", "1", "ReadWriteOncePod")
		f.lab("crash", f.node)
		defer f.lab("boot", f.node)
		f.kubectl("delete", "pvc", "data-"+f.name, "--wait=false")
		f.kubectl("delete", "pod", f.name, "--force")
		f.awaitSuccessor()
	}},
	{"scaling", func(f fault) {
		defer f.kubectl("scale", "statefulset/demo", "--replicas=3")
		f.kubectl("scale", "statefulset/demo", "--replicas=1")
		f.kubectl("wait", "--for=delete", "--timeout=2m", "pod/demo-1", "pod/demo-2")
		for _, name := range []string{"demo-1", "demo-2"} { // The last member does not commit alone before that.
			f.await(name+" is removed", func() error {
				_, err := f.tryKubectl("exec", "demo-0", "--", "pgregent", "member", "remove", name, "--force")
				return err
			})
		}
		alone := time.Now()
		f.awaitCommit(f.client, "the last member commits", func(c rig.Commit) bool { return c.Sent.After(alone) })
	}},
}

// TestFaults checks that no fault loses an acknowledged commit or lets two servers acknowledge commits. One client writes through
// the Service. Another stays on the node of the former leader, and writes to that directly. PROVE=full repeats each fault five times.
func TestFaults(t *testing.T) {
	shared := newCluster(t)
	shared.createApplication()
	service := shared.kubectl("get", "service", "demo", "-o", "jsonpath={.spec.clusterIP}")
	rounds := 1
	if os.Getenv("PROVE") == "full" {
		rounds = 5
	}
	for _, kind := range slices.Repeat(faults, rounds) {
		passed := t.Run(kind.name, func(t *testing.T) {
			c := cluster{t, shared.namespace}
			leader := c.leader()
			client, local := c.startWriter("cp", service), c.startWriter(leader.node, leader.ip)
			c.awaitCommit(client, "the client commits", func(rig.Commit) bool { return true })
			c.awaitCommit(local, "the local client commits", func(rig.Commit) bool { return true })

			kind.inject(fault{c, leader, client})
			c.awaitHealthy()
			healthyAt := time.Now()
			c.awaitCommit(client, "the client commits again", func(c rig.Commit) bool { return c.Sent.After(healthyAt) })
			client.Stop()
			local.Stop()

			c.requireSafety(slices.Concat(client.Commits(), local.Commits()))
			t.Logf("%d commits; the longest outage was %v", len(client.Commits()), client.LongestOutage(time.Time{}).Round(10*time.Millisecond))
		})
		if !passed {
			return // The next fault would begin with the consequences of this one.
		}
	}
}
