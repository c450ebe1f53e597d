package operate

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestMixed operates a cluster of two pgregent members and one Patroni member with both CLIs.
func TestMixed(t *testing.T) {
	tools := []rig.CLI{rig.Patronictl(t), rig.Pgregent(t)}
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: patroniTimes, ExtraConfig: fastCopy})
	patroni := c.Nodes[2]
	patroni.UsePatroni()
	c.Nodes[0].Start()
	rig.Eventually(t, stateTimeout, "pg1 is the leader", c.Nodes[0].IsPrimary)
	c.Nodes[1].Start()
	patroni.Start()
	c.AwaitHealthy(stateTimeout)
	w := c.StartWriter()
	for _, tool := range tools {
		t.Run(tool.Name, func(t *testing.T) {
			o := &operator{t, tool, c}
			c.T = t
			defer func() { c.T = t }()
			targets := []*rig.Node{patroni, c.Nodes[1]}
			if full() {
				targets = append(targets, patroni, c.Nodes[0])
			}
			for _, target := range targets {
				o.moveTo(target)
			}
			o.mixedPause()
			o.mixedEdit()
			o.mixedRestart()
			require.Zero(t, w.LostWrites())
		})
		c.T = t
	}
	for _, g := range w.Gaps(minOutage) {
		t.Logf("%v without an acknowledged write", g)
	}
}

func (o *operator) moveTo(target *rig.Node) {
	l := o.leader()
	o.must(patterns(`Successfully switched over to "`+target.Name+`"`), "switchover", "demo", "--leader", l.Name,
		"--candidate", target.Name, "--force")
	o.awaitLeader(target)
}

func (o *operator) mixedPause() {
	o.must(patterns(`Success: cluster management is paused`), "pause", "demo", "--wait")
	for _, d := range o.c.Nodes {
		rig.Eventually(o.t, stateTimeout, d.Name+" is paused", func() bool {
			_, body := d.Get("/patroni")
			return body["pause"] == true
		})
	}
	o.must(patterns(`Maintenance mode: on`), "list")
	o.must(patterns(`Success: cluster management is resumed`), "resume", "demo", "--wait")
	o.c.AwaitHealthy(stateTimeout)
}

func (o *operator) mixedEdit() {
	for _, size := range []string{"7MB", "4MB"} {
		o.must(patterns(`Configuration changed`), "edit-config", "-p", "work_mem="+size, "--force")
		o.everywhere("work_mem", size)
	}
}

// mixedRestart restarts each member. With PROVE=full it also restarts all of them for a pending parameter.
func (o *operator) mixedRestart() {
	for _, d := range o.c.Nodes {
		before := o.postmasters()
		o.must(patterns(`Success: restart on member `+d.Name+`\n`), "restart", "demo", d.Name, "--force")
		o.restarted(before, d)
	}
	if full() {
		o.pending()
	}
}
