package e2e

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestMajorUpgradeWithReplicationAndBackups upgrades a cluster under load that publishes to another server, subscribes
// to it and archives with pgBackRest. It then fails over to each standby, and restores a backup.
//
// UPGRADE_VERSIONS, such as "15-18 18-19", selects the pairs of versions. Archiving is tested only if UPGRADE_BACKREST
// names the directory of a pgBackRest that supports the new versions, because the system's may be too old.
func TestMajorUpgradeWithReplicationAndBackups(t *testing.T) {
	if dir := os.Getenv("UPGRADE_BACKREST"); dir != "" {
		t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	}
	for pair := range strings.FieldsSeq(cmp.Or(os.Getenv("UPGRADE_VERSIONS"), "15-17 15-18 18-19")) {
		from, to, _ := strings.Cut(pair, "-")
		t.Run(pair, func(t *testing.T) { testUpgradeWithReplicationAndBackups(t, from, to) })
	}
}

func testUpgradeWithReplicationAndBackups(t *testing.T, from, to string) {
	bouncers, address, section := poolers(t, 1)
	c := newUpgradeCluster(t, from, to, section, useLogicalWAL, func(d *rig.Node) {
		d.ReplaceInConfig("    fsync:", "    archive_mode: \"on\"\n    archive_command: \"true\"\n    fsync:")
	})
	leader := c.AwaitReady()
	checksum := c.queryText(leader, payloadChecksumSQL)
	size := c.queryText(leader, `SELECT pg_size_pretty(pg_database_size('postgres'))`)
	archives := os.Getenv("UPGRADE_BACKREST") != ""
	var repo upgradeRepo
	if archives {
		repo = c.archiveWithBackRest()
	}
	peer := c.startLogicalPeer(from)
	c.awaitReplicated(peer)
	outbound, inbound := c.StartWriter().Slowly(), peer.StartWriter().Slowly()
	if from < "17" { // With a logical slot, only pooled clients may write during the cutover.
		outbound.Stop()
		runSQL(t, openSession(t, leader, ""), "ALTER SUBSCRIPTION inbound DISABLE")
	}
	proxy, err := net.Listen("tcp", address) // The leader does not change while the clients run.
	require.NoError(t, err)
	defer proxy.Close()
	go forward(proxy, fmt.Sprintf("127.0.0.1:%d", leader.PGPort))
	bouncers[0].Start(address)
	clients := connected(t, 4, bouncers...)
	files := map[*rig.Node]os.FileInfo{}
	for _, d := range c.Nodes {
		files[d] = c.payloadFile(d)
	}
	clients.round(t)

	c.mustUpgrade(c.target()...)
	failed, longest := clients.round(t)
	clients.stop()
	t.Logf("%s: %d of %d transactions failed, and the longest took %v; the predicted outage was %v", size, len(failed),
		clients.made, longest, c.record().PredictedOutage)
	if len(failed) > 0 { // The remaining checks take minutes to reach, and do not depend on this one.
		t.Errorf("transactions failed: %v", failed)
	}
	require.Equal(t, leader, c.AwaitReady())
	upgraded := c.queryText(leader, "SELECT pg_current_wal_lsn()::text")
	for _, d := range c.OtherNodes(leader) { // A failover could come at any time.
		synced := c.queryText(d, "SELECT count(*)::text FROM pg_replication_slots WHERE synced AND NOT temporary")
		require.Equal(t, "1", synced, d.Name)
	}
	if from < "17" {
		runSQL(t, openSession(t, leader, ""), "ALTER SUBSCRIPTION inbound ENABLE")
		outbound = c.StartWriter().Slowly()
	}
	for _, d := range c.Nodes {
		require.True(t, os.SameFile(files[d], c.payloadFile(d)), "%s was cloned", d.Name)
	}
	c.awaitReplicated(peer)
	c.requireConsistent(to, checksum, c.Nodes...)

	for _, d := range c.OtherNodes(leader) { // PostgreSQL synchronizes the slot that it has not created.
		session := openSession(t, d, "")
		rig.Eventually(t, upgradeTimeout, "the slot advances on "+d.Name, func() (advanced bool) {
			require.NoError(t, session.QueryRow(t.Context(), "SELECT count(*) = 1 FROM pg_replication_slots WHERE synced AND "+
				"confirmed_flush_lsn > $1::text::pg_lsn", upgraded).Scan(&advanced))
			return advanced
		})
	}
	t.Log("all members are consistent, and both subscriptions continue")

	// The first failover chooses its standby, and the second one names the other.
	leader.KillMachine()
	second := c.AwaitLeader()
	leader.Start()
	c.awaitReplicated(peer)
	c.requireConsistent(to, checksum, second)
	t.Log("the same holds after the first failover")
	third := slices.DeleteFunc(c.OtherNodes(leader), func(d *rig.Node) bool { return d == second })[0]
	runPgregent(t, third, "failover", "--candidate", third.Name, "--force")
	require.Equal(t, third, c.AwaitReady())
	c.mustUpgrade("--cleanup")

	outbound.Stop()
	inbound.Stop()
	c.awaitReplicated(peer)
	require.Zero(t, outbound.LostWrites())
	c.requireConsistent(to, checksum, c.Nodes...)
	const rowsSQL = `SELECT count(*) || '/' || sum(hashtext(id::text)) FROM acked`
	rows := c.queryText(peer.Nodes[0], rowsSQL)
	for _, d := range c.Nodes {
		awaitSQL(t, openSession(t, d, ""), fmt.Sprintf("(%s) = '%s'", rowsSQL, rows))
		require.Equal(t, fmt.Sprint(clients.made), c.queryText(d, `SELECT sum(n)::text FROM pooled`), d.Name)
	}
	t.Logf("both clusters have the same replicated rows (count/checksum): %s", rows)

	if !archives {
		t.Log("UPGRADE_BACKREST is not set, so no backup was taken")
	} else {
		runSQL(t, openSession(t, third, ""), "DROP SUBSCRIPTION inbound") // The copy would compete for the peer's slot.
		restored := repo.backUpAndRestore(third)
		require.Equal(t, rows, c.queryText(restored, rowsSQL))
		c.requireConsistent(to, checksum, restored)
	}
}

func useLogicalWAL(d *rig.Node) {
	d.ReplaceInConfig("parameters: {", "parameters: {wal_level: logical, ")
}

// startLogicalPeer starts another cluster. Each of the two replicates the rows of its own writer to the other, in the
// table acked. The table has no key, so a change that is applied twice shows.
func (c *upgradeCluster) startLogicalPeer(version string) *rig.Cluster {
	t := c.t
	peer := rig.New(t, rig.Options{PGVersion: version, Nodes: 1, Scope: "peer", BootstrapDCS: "\n    ttl: 60"})
	useLogicalWAL(peer.Nodes[0])
	peer.StartAll()
	here, there := openSession(t, c.AwaitReady(), ""), openSession(t, peer.AwaitLeader(), "")
	const schema = `CREATE TABLE acked (id bigint, origin text DEFAULT '%[1]s'); CREATE TABLE marks (id bigint, origin text DEFAULT '%[1]s');
		CREATE PUBLICATION own FOR TABLE acked WHERE (origin = '%[1]s'), marks WHERE (origin = '%[1]s') WITH (publish = 'insert')`
	runSQL(t, here, fmt.Sprintf(schema, "cluster"))
	runSQL(t, there, fmt.Sprintf(schema, "peer"))
	// Without synchronous_commit, a failover loses the changes that the subscriber has confirmed last.
	runSQL(t, here, fmt.Sprintf("CREATE SUBSCRIPTION inbound CONNECTION '%s' PUBLICATION own WITH (copy_data = false, "+
		"synchronous_commit = on)", peer.DSN()))
	patch(t, c.Nodes[0], `{"slots":{"outbound":{"type":"logical","database":"postgres","plugin":"pgoutput"}}}`)
	awaitSQL(t, here, "EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'outbound' AND confirmed_flush_lsn IS NOT NULL)")
	runSQL(t, there, fmt.Sprintf("CREATE SUBSCRIPTION outbound CONNECTION '%s' PUBLICATION own WITH (copy_data = false, "+
		"create_slot = false)", c.DSN()))
	return peer
}

// awaitReplicated waits until every member has the logical slot, and each cluster has the other's commits so far.
func (c *upgradeCluster) awaitReplicated(peer *rig.Cluster) {
	t := c.t
	t.Helper()
	for _, d := range c.Nodes { // Before version 17, a standby restarts to get the slot.
		rig.Eventually(t, upgradeTimeout, d.Name+" has the logical slot", func() bool {
			out, _, _ := tool("", filepath.Join(c.PGBinDir, "psql"), "-XAt", "-h", d.Host, "-p", fmt.Sprint(d.PGPort), "-c",
				"SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'outbound' AND NOT temporary")
			if out != "1\n" {
				rig.Sleep(t.Context(), 500*time.Millisecond) // Each poll starts a process.
			}
			return out == "1\n"
		})
	}
	here, there := openSession(t, c.AwaitReady(), ""), openSession(t, peer.AwaitLeader(), "")
	mark := time.Now().UnixNano()
	runSQL(t, here, fmt.Sprintf("INSERT INTO marks VALUES (%d)", mark))
	runSQL(t, there, fmt.Sprintf("INSERT INTO marks VALUES (%d)", mark))
	hasBoth := fmt.Sprintf("count(*) = 2 FROM marks WHERE id = %d", mark)
	awaitSQL(t, here, hasBoth)
	awaitSQL(t, there, hasBoth)
}

// upgradeRepo is a pgBackRest repository to which all members of a cluster archive.
type upgradeRepo struct {
	*upgradeCluster
	conf string
}

func (c *upgradeCluster) archiveWithBackRest() upgradeRepo {
	dir := c.t.TempDir()
	r := upgradeRepo{c, filepath.Join(dir, "pgbackrest.conf")}
	require.NoError(c.t, os.WriteFile(r.conf, fmt.Appendf(nil,
		"[global]\nrepo1-path=%[1]s/repo\nlock-path=%[1]s/lock\nlog-path=%[1]s\ncompress-type=lz4\nstart-fast=y\n", dir), 0o600))
	r.run(c.AwaitLeader(), "stanza-create")
	for _, d := range c.Nodes {
		d.ReplaceInConfig(`archive_command: "true"`,
			fmt.Sprintf("archive_command: pgbackrest --config=%s --stanza=demo --pg1-path=%s archive-push %%p", r.conf, d.DataDir))
		d.Post("/reload", "")
		awaitSQL(c.t, openSession(c.t, d, ""), "current_setting('archive_command') LIKE 'pgbackrest%'")
	}
	r.run(c.AwaitLeader(), "check")
	return r
}

func (r upgradeRepo) run(primary *rig.Node, command string) {
	r.t.Helper()
	out, err := exec.CommandContext(r.t.Context(), "pgbackrest", "--config="+r.conf, "--stanza=demo", "--pg1-path="+primary.DataDir,
		"--pg1-socket-path="+r.RootDir, fmt.Sprint("--pg1-port=", primary.PGPort), "--pg1-user=postgres", command).CombinedOutput()
	require.NoError(r.t, err, "%s", out)
}

// backUpAndRestore returns the primary of a new cluster that has a backup and the WAL after it.
func (r upgradeRepo) backUpAndRestore(primary *rig.Node) *rig.Node {
	t := r.t
	r.run(primary, "backup")
	runSQL(t, openSession(t, primary, ""), "CREATE TABLE after_backup AS SELECT 'present' AS state")
	r.run(primary, "check") // It switches the WAL and waits for the archiver.
	d := rig.New(t, rig.Options{PGVersion: r.to, Nodes: 1, BootstrapDCS: "\n    ttl: 60", Scope: "copy"}).Nodes[0]
	useLogicalWAL(d)
	d.ReplaceInConfig("  initdb:", fmt.Sprintf("  method: pgbackrest\n  pgbackrest: {stanza: demo, config: %s}\n  initdb:", r.conf))
	d.Start()
	rig.Eventually(t, 10*time.Minute, "the restored member is the leader", d.IsPrimary)
	require.Equal(t, "present", r.queryText(d, "SELECT state FROM after_backup"))
	return d
}
