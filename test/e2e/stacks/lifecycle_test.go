package stacks

import (
	"fmt"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// restorePoint is the name of the recovery target of every restore.
const restorePoint = "before_mistake"

// automation is what a stack does to a cluster. Each method returns when the stack would consider its work done.
type automation interface {
	// deploy creates a cluster of one member.
	deploy(first *rig.Node)
	// backUp takes a base backup of the leader.
	backUp(leader *rig.Node)
	// addMember starts a replica that has no data.
	addMember(d *rig.Node)
	// configure sets work_mem to 7MB and max_connections to 60.
	configure(leader *rig.Node)
	// restart restarts all members, so that max_connections applies.
	restart(leader *rig.Node)
	// switchOver moves the leadership to another member.
	switchOver(leader *rig.Node)
	// reloadCertificates is called after the TLS files have been replaced.
	reloadCertificates(d *rig.Node)
	// restore returns the whole cluster to restorePoint.
	restore(leader *rig.Node)
}

// runLifecycle takes a cluster through every operation of a stack. It writes a row after each one, and checks that all
// members have all rows.
func (c *cluster) runLifecycle(a automation) {
	rows, began := 0, time.Now()
	done := func(step string) (leader *rig.Node) {
		leader = c.awaitReplication()
		rows++
		c.sql(leader, "INSERT INTO steps VALUES ('"+step+"')")
		c.awaitOnAll("SELECT count(*) FROM steps", fmt.Sprint(rows))
		c.T.Logf("%s: done after %v", step, time.Since(began).Round(time.Second))
		return leader
	}

	c.deployAndScaleOut(a)
	leader := done("deploy and scale out")

	a.configure(leader)
	c.awaitOnAll("SHOW work_mem", "7MB")
	for _, d := range c.Nodes {
		c.await(d.Name+" has a pending restart", func() bool { return c.status(d).PendingRestart })
	}
	leader = done("change the configuration")

	a.restart(leader)
	c.awaitOnAll("SHOW max_connections", "60")
	leader = done("restart")

	a.switchOver(leader)
	require.NotEqual(c.T, leader.Name, c.awaitReplication().Name)
	done("switch over")

	c.issueCertificates()
	for _, d := range c.Nodes {
		a.reloadCertificates(d)
	}
	for _, d := range c.Nodes {
		c.await(d.Name+" presents the new certificate", func() bool { return c.presentsCurrentCertificate(d) })
	}
	leader = done("rotate certificates")

	replica := c.OtherNodes(leader)[0]
	for _, program := range []string{rig.PatroniPath(c.T, "patroni"), c.program(replica, "patroni")} {
		replica.Stop()
		replica.Command = []string{program}
		replica.Start()
		c.await(replica.Name+" streams under "+program, func() bool { return c.status(replica).ReplicationState == "streaming" })
	}
	leader = done("switch a replica to Patroni and back")

	c.deleteStepsAfterRestorePoint(leader)
	a.restore(leader)
	leader = done("restore")

	a.switchOver(leader)
	require.NotEqual(c.T, leader.Name, c.awaitReplication().Name)
	c.awaitArchived(done("switch over after the restore"))
}

// deployAndScaleOut creates the cluster on the first member, with the table steps and a backup, and adds the others.
func (c *cluster) deployAndScaleOut(a automation) {
	first := c.Nodes[0]
	a.deploy(first)
	c.sql(first, "CREATE TABLE steps (name text)")
	a.backUp(first)
	for _, d := range c.OtherNodes(first) {
		a.addMember(d)
	}
}

// deleteStepsAfterRestorePoint makes the mistake that a restore has to undo.
func (c *cluster) deleteStepsAfterRestorePoint(leader *rig.Node) {
	c.sql(leader, "SELECT pg_create_restore_point('"+restorePoint+"')")
	c.sql(leader, "DELETE FROM steps")
	c.awaitArchived(leader)
}
