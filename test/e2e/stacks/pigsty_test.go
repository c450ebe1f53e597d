package stacks

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// pigstyConfig has keys that Patroni does not know, a parameter that PostgreSQL 15 may not know, and no password for the
// superuser.
const pigstyConfig = `namespace: /service/
name: {{.Name}}
scope: {{.Scope}}
log:
  level: INFO
  dir: {{.Home}}
  file_size: 33554432
  file_num: 4
  dateformat: '%Y-%m-%d %H:%M:%S %z'
  format: '%(asctime)s %(levelname)s: %(message)s'
etcd3: {hosts: '{{.DCS}}'}
ctl: {insecure: true}
restapi:
  listen: 127.0.0.1:{{.APIPort}}
  connect_address: 127.0.0.1:{{.APIPort}}
  authentication: {username: '{{.APIUser}}', password: '{{.APIPassword}}'}
  allowlist: [127.0.0.1]
tags: {nofailover: false, clonefrom: true, version: '15', spec: 2C.4G.50G, conf: oltp.yml}
watchdog: {mode: 'off', device: /dev/watchdog, safety_margin: 5}
bootstrap:
  method: initdb
  initdb: [data-checksums, encoding: UTF8, locale: C]
  dcs:
    ttl: 30
    loop_wait: 2
    retry_timeout: 10
    primary_start_timeout: 25
    primary_stop_timeout: 30
    maximum_lag_on_syncnode: -1
    failsafe_mode: true
    pg_version: 15
    pg_cluster: {{.Scope}}
    pg_group: 0
    postgresql:
      use_slots: true
      use_pg_rewind: true
      remove_data_directory_on_rewind_failure: true
      parameters:
        max_connections: 50
        shared_buffers: 16MB
        fsync: 'off'
        wal_level: logical
        output_plugin_libraries: 'pgoutput, test_decoding'
        track_commit_timestamp: 'on'
        ssl: 'on'
        ssl_cert_file: {{.TLS}}/server.crt
        ssl_key_file: {{.TLS}}/server.key
        ssl_ca_file: {{.TLS}}/ca.crt
        archive_mode: 'on'
        archive_command: 'pgbackrest --stanza=db archive-push %p'
        logging_collector: 'on'
        log_destination: csvlog
        log_directory: {{.Home}}
        log_filename: 'postgresql-%a.log'
        log_file_mode: '0640'
        shared_preload_libraries: 'pg_stat_statements, auto_explain'
        auto_explain.log_nested_statements: true
        cron.database_name: postgres
postgresql:
  bin_dir: {{.PGBin}}
  data_dir: {{.DataDir}}
  config_dir: {{.DataDir}}
  pgpass: {{.Home}}/.pgpass
  listen: 127.0.0.1:{{.PGPort}}
  connect_address: 127.0.0.1:{{.PGPort}}
  use_unix_socket: true
  parameters:
    unix_socket_directories: '{{.Root}}, {{.Home}}'
  authentication:
    superuser: {username: {{.Superuser}}}
    replication: {username: {{.Replicator}}, password: rep-secret}
    rewind: {username: {{.Replicator}}, password: rep-secret}
  callbacks: {on_start: /bin/true, on_stop: /bin/true, on_reload: /bin/true, on_role_change: /bin/true}
  use_pg_rewind: true
  create_replica_methods: [basebackup, pgbackrest]
  basebackup: [max-rate: '1000M', checkpoint: fast, verbose, progress]
  pgbackrest: {command: pgbackrest --stanza=db --delta restore, keep_data: true, no_params: true, no_leader: true}
`

// pigsty performs the steps of Pigsty's playbooks.
type pigsty struct{ *cluster }

func newPigsty(t *testing.T) pigsty {
	c := newCluster(t, rig.Options{})
	t.Cleanup(func() {
		for _, d := range c.Nodes {
			if log, err := os.ReadFile(c.home(d, "patroni.log")); err == nil && t.Failed() {
				t.Logf("patroni.log of %s:\n%s", d.Name, log)
			}
		}
	})
	return pigsty{c}
}

func TestPigsty(t *testing.T) {
	p := newPigsty(t)
	p.runLifecycle(p)
}

// TestPigstyRestorePausesAtTarget restores with the playbook's default action, and continues as the guide says.
func TestPigstyRestorePausesAtTarget(t *testing.T) {
	p := newPigsty(t)
	leader := p.Nodes[0]
	p.deployAndScaleOut(p)
	p.awaitReplication()
	p.sql(leader, "INSERT INTO steps VALUES ('deploy')")
	p.deleteStepsAfterRestorePoint(leader)

	p.recoverAll(leader, "")
	p.awaitOnAll("SELECT pg_get_wal_replay_pause_state()", "paused")
	p.launchRecovered(leader)
	p.await("the primary waits for an operator", func() bool { return leader.Reason() == policy.ReasonRestored })
	p.awaitValue(leader, "SELECT pg_get_wal_replay_pause_state()", "paused")

	p.shell(leader, "patronictl -c {{.Config}} failover {{.Scope}} --candidate {{.Name}} --force")
	p.awaitOK(leader, "/primary")
	for _, d := range p.OtherNodes(leader) {
		p.shell(d, "patronictl -c {{.Config}} reinit {{.Scope}} {{.Name}} --force")
	}
	require.Equal(t, leader.Name, p.awaitReplication().Name)
	p.sql(leader, "INSERT INTO steps VALUES ('restore')")
	p.awaitOnAll("SELECT count(*) FROM steps", "2")
}

func (p pigsty) launch(d *rig.Node) {
	p.render(d, d.ConfigFile, pigstyConfig)
	d.Start()
	p.awaitShell(d, "pg_isready")
}

// overwriteFiles replaces two files in the data directory behind the agent's back.
func (p pigsty) overwriteFiles(d *rig.Node) {
	p.render(d, d.DataDir+"/pg_hba.conf", "local all {{.Superuser}} ident\n"+
		"host replication,postgres {{.Replicator}} 127.0.0.1/32 scram-sha-256\n")
	p.render(d, d.DataDir+"/postgresql.auto.conf", "maintenance_work_mem = '9MB'\n")
}

func (p pigsty) deploy(first *rig.Node) {
	p.launch(first)
	p.awaitOK(first, "/primary")
	p.shell(first, "rm -f $PGDATA/*.conf.backup")
	p.overwriteFiles(first)
	p.shell(first, "patronictl -c {{.Config}} restart {{.Scope}} --force")
	p.awaitValue(first, "SHOW maintenance_work_mem", "9MB")
	require.Regexp(p.T, `(?m)^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d [+-]\d{4} INFO: `, string(p.readFile(p.home(first, "patroni.log"))),
		"the log collector expects this file and format")
}

func (p pigsty) backUp(leader *rig.Node) { p.backUpWithBackRest(leader) }

func (p pigsty) addMember(d *rig.Node) {
	p.launch(d)
	p.overwriteFiles(d)
	p.shell(d, "pg_ctl reload")
	p.reloadAgent(d)
}

func (p pigsty) configure(leader *rig.Node) {
	p.shell(leader, "patronictl -c {{.Config}} edit-config {{.Scope}} --force -p work_mem=7MB -p max_connections=60")
}

func (p pigsty) restart(leader *rig.Node) {
	p.shell(leader, "patronictl -c {{.Config}} restart {{.Scope}} --force")
}

func (p pigsty) switchOver(leader *rig.Node) {
	p.shell(leader, "patronictl -c {{.Config}} switchover {{.Scope}} --force --leader {{.Name}} --candidate "+
		p.OtherNodes(leader)[0].Name)
}

func (p pigsty) reloadCertificates(d *rig.Node) { p.shell(d, "pg_ctl reload") }

// restore promotes every member on its own.
func (p pigsty) restore(leader *rig.Node) {
	p.recoverAll(leader, "--target-action=promote")
	for _, d := range p.Nodes {
		p.awaitValue(d, "SELECT pg_is_in_recovery()", "f")
		p.sql(d, "CREATE TABLE promoted AS SELECT '"+d.Name+"' AS member")
	}
	p.launchRecovered(leader)
	p.awaitOnAll("TABLE promoted", leader.Name) // No replica may keep its own version of the new timeline.
}

// recoverAll pauses the cluster, so the servers outlive their agents. It then restores the backup on every member, and
// starts the recovery.
func (p pigsty) recoverAll(leader *rig.Node, options string) {
	const pause = "patronictl -c {{.Config}} pause {{.Scope}}"
	p.shell(leader, pause)
	_, stderr, err := p.tryShell(p.OtherNodes(leader)[0], pause)
	require.Error(p.T, err)
	require.Contains(p.T, stderr, "already paused")
	p.stopReplicasThenLeader(leader)
	for _, d := range p.Nodes {
		p.shell(d, "test ! -f $PGDATA/postmaster.pid || pg_ctl stop -m immediate")
	}
	for _, d := range p.Nodes {
		// The members recover concurrently in the playbook, so none follows the new timeline of another. Here they do not
		// archive instead. The backup predates the change of max_connections.
		p.shell(d, "pgbackrest --stanza=db --delta --force --type=name --target={{.RestorePoint}} "+options+` restore
pg_ctl start -w -t 100 -l {{.Home}}/recovery.log -o '-p {{.PGPort}} -k {{.Root}} -c max_connections=60 -c archive_command='`)
	}
}

// launchRecovered deletes the keys directly in etcd, and starts the agents one at a time, the primary's first.
func (p pigsty) launchRecovered(leader *rig.Node) {
	require.NoError(p.T, p.Etcd().DeleteAll())
	const stop = "rm -f $PGDATA/patroni.dynamic.json; pg_ctl stop"
	p.shell(leader, stop)
	leader.Start()
	p.awaitShell(leader, "pg_isready")
	_, stderr, _ := p.tryShell(leader, "patronictl -c {{.Config}} resume {{.Scope}}")
	require.Contains(p.T, stderr, "is not paused")
	for _, d := range p.OtherNodes(leader) {
		p.shell(d, stop)
		d.ReplaceInConfig("clonefrom: true", "clonefrom: false")
		d.Start()
		p.awaitShell(d, "pg_isready")
	}
}
