package operate

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

func (o *operator) schedule() {
	before := o.postmasters()
	o.must(patterns(`Success: restart scheduled on member pg2\n`), "restart", "demo", "pg2", "--scheduled", later,
		"--force")
	o.awaitMembers("the schedule is listed", func(m map[string]map[string]any) bool {
		s, _ := m["pg2"]["Scheduled restart"].(string)
		return strings.HasPrefix(s, "2036-01-01T00:00:00")
	})
	out := o.RunWithInput(o.c.Nodes[0], []string{"y", ""}, "restart", "demo", "pg2", "--scheduled", later)
	require.Contains(o.t, out.Combined, "Failed: another restart is already scheduled on member pg2")
	o.must(patterns(`Success: flush scheduled restart for member pg2`), "flush", "demo", "pg2", "restart", "--force")
	o.awaitMembers("the schedule is removed", func(m map[string]map[string]any) bool { return m["pg2"]["Scheduled restart"] == nil })
	o.must(patterns(`No scheduled restart for member pg2`), "flush", "demo", "pg2", "restart", "--force")
	o.restarted(before)

	l, target := o.leader(), o.replicas()[0]
	o.must(patterns(`Switchover scheduled`), "switchover", "demo", "--leader", l.Name, "--candidate", target.Name,
		"--scheduled", later, "--force")
	o.must(patterns(`(?m)^ Switchover scheduled at: 2036-01-01T00:00:00\+00:00$`, `(?m)^ +from: `+l.Name+`$`,
		`(?m)^ +to: `+target.Name+`$`), "list")
	o.must(patterns(`Success: scheduled switchover deleted`), "flush", "demo", "switchover", "--force")
	began := time.Now()
	o.must(patterns(`No pending scheduled switchover`), "flush", "demo", "switchover", "--force")

	// The time must still be in the future when the request arrives, however long the command takes to start.
	lead := 3*time.Second + 2*time.Since(began)
	soon := time.Now().Add(lead).UTC().Format(time.RFC3339)
	o.must(patterns(`Success: restart scheduled on member pg2\n`), "restart", "demo", "pg2", "--scheduled", soon, "--force")
	rig.Eventually(o.t, stateTimeout, "the scheduled restart runs", func() bool {
		pid := o.c.Nodes[1].PostmasterPID()
		return pid != 0 && pid != before["pg2"]
	})
	o.c.AwaitHealthy(stateTimeout)
}

func (o *operator) pause() {
	l := o.leader()
	o.must(patterns(`'pause' request sent, waiting until it is recognized by all nodes`,
		`Success: cluster management is paused`), "pause", "demo", "--wait")
	o.must(patterns(`(?m)^ Maintenance mode: on$`), "list")
	for _, d := range o.c.Nodes {
		_, body := d.Get("/patroni")
		require.Equal(o.t, true, body["pause"], d.Name)
	}
	o.fails(`Error: Cluster is already paused`, "pause", "demo")
	o.fails(`Error: Can't schedule switchover in the paused state`, "switchover", "demo", "--leader", l.Name,
		"--candidate", o.replicas()[0].Name, "--scheduled", later, "--force")
	o.fails(`Error: Can't schedule restart in the paused state`, "restart", "demo", "pg2", "--scheduled", later,
		"--force")
	o.must(patterns(`Success: restart on member pg2`), "restart", "demo", "pg2", "--force")
	o.must(patterns(`Success: cluster management is resumed`), "resume", "demo", "--wait")
	require.NotContains(o.t, o.must(nil, "list"), "Maintenance mode")
	o.fails(`Error: Cluster is not paused`, "resume", "demo")
	o.c.AwaitHealthy(stateTimeout)
}

func (o *operator) changeLeader() {
	l, replicas := o.leader(), o.replicas()
	o.fails(`Error: Member nobody is not the leader of cluster demo`, "switchover", "demo", "--leader", "nobody",
		"--force")
	o.fails(`Error: `, "switchover", "demo", "--leader", l.Name, "--candidate", "nobody", "--force")
	// The confirmation prompt gets no input.
	o.fails(`Aborted!|no input for the prompt`, "switchover", "demo", "--leader", l.Name, "--candidate", replicas[0].Name)
	o.must(patterns(`(?m)^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+ Successfully switched over to "`+replicas[0].Name+`"$`,
		`\| `+l.Name+` +\|.*\| stopped +\||\| `+l.Name+` +\|`),
		"switchover", "demo", "--leader", l.Name, "--candidate", replicas[0].Name, "--force")
	o.awaitLeader(replicas[0])
	o.must(patterns(`Successfully failed over to "`+replicas[1].Name+`"`), "failover", "demo", "--candidate",
		replicas[1].Name, "--force")
	o.awaitLeader(replicas[1])
	o.fails(`Error: Failover could be performed only to a specific candidate`, "failover", "demo", "--force")

	out := o.RunWithInput(o.c.Nodes[0], []string{replicas[1].Name, l.Name, "now", "y"}, "switchover", "demo")
	require.Zero(o.t, out.ExitCode, out.Combined)
	require.Contains(o.t, out.Combined, "Successfully switched over to \""+l.Name+"\"")
	o.awaitLeader(l)
	rig.Eventually(o.t, stateTimeout, "the history has the entry", func() bool {
		return strings.Contains(o.MustRun(o.c.Nodes[0], "history", "demo", "-f", "tsv"), "\t"+l.Name+"\n")
	})
	o.must(patterns(`"New Leader": "`+l.Name+`"`), "history", "demo", "-f", "json")
}

// awaitLeader waits until d is the primary, which may be shortly after the command returned, and the cluster is healthy.
func (o *operator) awaitLeader(d *rig.Node) {
	o.t.Helper()
	rig.Eventually(o.t, stateTimeout, d.Name+" is the leader", d.IsPrimary)
	o.c.AwaitHealthy(stateTimeout)
	require.True(o.t, d.IsPrimary(), "%s is the leader", d.Name)
}

func (o *operator) reinit() {
	d := o.replicas()[0]
	before := versionFile(o.t, d)
	o.must(patterns(`Success: reinitialize for member `+d.Name+`\n`, `Waiting for reinitialize to complete on: `+d.Name,
		`Reinitialize is completed on: `+d.Name),
		"reinit", "demo", d.Name, "--force", "--wait")
	o.c.AwaitHealthy(stateTimeout)
	require.False(o.t, os.SameFile(before, versionFile(o.t, d)), "the data directory is replaced")
	before = versionFile(o.t, d)
	o.must(patterns(`Success: reinitialize for member `+d.Name+`\n`), "reinit", "demo", d.Name, "--force", "--from-leader",
		"--wait")
	o.c.AwaitHealthy(stateTimeout)
	require.False(o.t, os.SameFile(before, versionFile(o.t, d)), "the data directory is replaced")
	l := o.leader()
	out := o.Run(o.c.Nodes[0], "reinit", "demo", l.Name, "--force")
	require.NotContains(o.t, out.Combined, "Success", "the leader must not be reinitialized")
	require.True(o.t, l.IsPrimary())
}

// roles checks that the two standby cluster commands are refused with a clear message. See also TestPrivilegedTwoSites.
func (o *operator) roles() {
	l := o.leader()
	if o.Name == "pgregent" { // patronictl would make the cluster follow itself
		out := o.Run(o.c.Nodes[0], "demote-cluster", "demo", "--host", "127.0.0.1", "--port",
			fmt.Sprint(o.c.Nodes[0].PGPort), "--force")
		require.Equal(o.t, 1, out.ExitCode, out.Combined)
		last := out.Combined[strings.LastIndex(strings.TrimSpace(out.Combined), "\n")+1:]
		require.Regexp(o.t, `(?s)^Error: .*cannot follow itself`, last)
	}
	out := o.Run(o.c.Nodes[0], "promote-cluster", "demo", "--force")
	require.Equal(o.t, 1, out.ExitCode, out.Combined)
	require.Regexp(o.t, `(?m)^Error: [^\n]+\n$`, out.Combined)
	require.NotContains(o.t, o.MustRun(o.c.Nodes[0], "show-config"), "standby_cluster")
	require.True(o.t, l.IsPrimary())
}

// remove deletes the DCS keys of another cluster whose node has stopped.
func (o *operator) remove() {
	extra := rig.New(o.t, rig.Options{PGVersion: "15", Nodes: 1, BootstrapDCS: fastTimes, Scope: "extra"})
	extra.StartAll()
	d := extra.Nodes[0]
	out := o.RunWithInput(d, []string{"demo"}, "remove", "extra")
	require.Equal(o.t, 1, out.ExitCode, out.Combined)
	require.Contains(o.t, out.Combined, "Error: Cluster names specified do not match")
	out = o.RunWithInput(d, []string{"extra", "yes"}, "remove", "extra")
	require.Equal(o.t, 1, out.ExitCode, out.Combined)
	require.Contains(o.t, out.Combined, `Error: You did not exactly type "Yes I am aware"`)
	out = o.RunWithInput(d, []string{"extra", "Yes I am aware", "nobody"}, "remove", "extra")
	require.Equal(o.t, 1, out.ExitCode, out.Combined)
	require.Contains(o.t, out.Combined, "Error: You did not specify the current leader of the cluster")
	_, err := extra.Store.Get("config")
	require.NoError(o.t, err, "nothing may be removed")
	d.Stop()
	out = o.RunWithInput(d, []string{"extra", "Yes I am aware"}, "remove", "extra")
	require.Zero(o.t, out.ExitCode, out.Combined)
	for _, key := range []string{"config", "initialize", "status", "lease"} {
		_, err := extra.Store.Get(key)
		require.Error(o.t, err, "the key %s is deleted", key)
	}
}
