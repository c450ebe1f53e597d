package stacks

import (
	"net/http"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// autobaseConfig has Debian's layout: PostgreSQL's configuration files are outside the data directory.
const autobaseConfig = `scope: {{.Scope}}
name: {{.Name}}
namespace: /service
log:
  level: INFO
  traceback_level: ERROR
  format: '%(asctime)s %(levelname)s: %(message)s'
  dateformat: ''
  max_queue_size: 1000
  loggers: {patroni.postmaster: WARNING, urllib3: WARNING}
restapi:
  listen: 127.0.0.1:{{.APIPort}}
  connect_address: 127.0.0.1:{{.APIPort}}
  authentication: {username: {{.APIUser}}, password: {{.APIPassword}}}
  request_queue_size: 5
etcd3:
  hosts: {{.DCS}}
bootstrap:
  method: initdb
  pgbackrest:
    command: pgbackrest --stanza=db --delta restore
    keep_existing_recovery_conf: True
    no_params: True
  dcs:
    ttl: 30
    loop_wait: 2
    retry_timeout: 10
    master_start_timeout: 300
    synchronous_mode: false
    synchronous_node_count: 1
    failsafe_mode: true
    postgresql:
      use_pg_rewind: true
      use_slots: true
      parameters:
        max_connections: "50"
        shared_buffers: "16MB"
        fsync: "off"
        ssl: "on"
        ssl_cert_file: "{{.TLS}}/server.crt"
        ssl_key_file: "{{.TLS}}/server.key"
        archive_mode: "on"
        archive_command: "pgbackrest --stanza=db archive-push %p"
  initdb: [encoding: UTF8, locale: C, data-checksums]
  pg_hba: [host all all 0.0.0.0/0 scram-sha-256]
postgresql:
  listen: 127.0.0.1:{{.PGPort}}
  connect_address: 127.0.0.1:{{.PGPort}}
  use_unix_socket: true
  data_dir: {{.DataDir}}
  bin_dir: {{.PGBin}}
  config_dir: {{.Home}}/main
  pgpass: {{.Home}}/.pgpass_patroni
  authentication:
    replication: {username: {{.Replicator}}, password: rep-secret, sslmode: require}
    superuser: {username: {{.Superuser}}, password: super-secret, sslmode: require}
  parameters:
    unix_socket_directories: {{.Root}}
  remove_data_directory_on_rewind_failure: false
  remove_data_directory_on_diverged_timelines: false
  create_replica_methods: [basebackup]
  basebackup: {max-rate: '1000M', checkpoint: 'fast'}
watchdog: {mode: automatic, device: {{.Home}}/no-watchdog, safety_margin: 5}
tags: {nosync: false, noloadbalance: false, nofailover: false, clonefrom: false}
`

// autobase performs the steps of Autobase's playbooks.
type autobase struct{ *cluster }

func TestAutobase(t *testing.T) {
	c := newCluster(t, rig.Options{})
	c.hasAPIPassword = true
	c.runLifecycle(autobase{c})
}

// provision leaves what pg_createcluster and the playbook leave: configuration files and an empty data directory.
func (a autobase) provision(d *rig.Node) {
	a.render(d, a.home(d, "main", "postgresql.conf"), "datestyle = 'iso, mdy'\n")
	a.render(d, a.home(d, "main", "pg_ident.conf"), "")
	a.render(d, a.home(d, "main", "pg_hba.conf"), "local all all trust\nhostssl all all 127.0.0.1/32 scram-sha-256\n"+
		"hostssl replication {{.Replicator}} 127.0.0.1/32 scram-sha-256\n")
	require.NoError(a.T, os.Mkdir(d.DataDir, 0o700))
	a.writeConfig(d)
}

// writeConfig validates the file before it installs it, also while the member runs.
func (a autobase) writeConfig(d *rig.Node) {
	a.render(d, a.home(d, "source"), autobaseConfig)
	a.shell(d, "patroni --ignore-listen-port --validate-config {{.Home}}/source && mv {{.Home}}/source {{.Config}}")
}

func (a autobase) deploy(first *rig.Node) {
	a.provision(first)
	first.Start()
	a.awaitShell(first, "pg_isready")
	a.awaitOK(first, "/leader")
	a.shell(first, "pg_ctl reload")
}

func (a autobase) backUp(leader *rig.Node) { a.backUpWithBackRest(leader) }

func (a autobase) addMember(d *rig.Node) {
	a.provision(d)
	d.Start()
	a.awaitOK(d, "/health")
}

func (a autobase) configure(leader *rig.Node) {
	for _, d := range a.Nodes {
		a.writeConfig(d)
		a.reloadAgent(d)
	}
	for _, parameter := range []string{`"work_mem": "7MB"`, `"max_connections": "60"`} {
		a.mustRequest(leader, http.MethodPatch, "/config", `{"postgresql": {"parameters": {`+parameter+`}}}`)
	}
}

// restart restarts the service on one machine at a time. It then replaces the leader's agent, which the unit does only
// after a failure status.
func (a autobase) restart(leader *rig.Node) {
	for _, d := range append(a.OtherNodes(leader), leader) {
		d.Stop()
		require.Zero(a.T, d.Cmd.ProcessState.ExitCode())
		d.Start()
		a.awaitReplication()
	}
	leader = a.awaitReplication()
	postmaster := leader.PostmasterPID()
	a.shell(leader, rig.ProgramPath("pgregent")+" detach {{.Config}}")
	leader.Wait(stepTimeout)
	require.NotZero(a.T, leader.Cmd.ProcessState.ExitCode())
	leader.Start()
	a.awaitOK(leader, "/primary")
	require.Equal(a.T, postmaster, leader.PostmasterPID())
}

func (a autobase) switchOver(leader *rig.Node) {
	require.Regexp(a.T, leader.Name+".*Leader", a.shell(leader, "patronictl -c {{.Config}} list"))
	a.shell(leader, "patronictl -c {{.Config}} switchover {{.Scope}} --force")
	a.awaitOK(leader, "/replica")
}

func (a autobase) reloadCertificates(d *rig.Node) { a.reloadAgent(d) }

// restore recovers the leader's data outside the agent, and requires it to become the leader before any other member
// starts, although failsafe mode is on.
func (a autobase) restore(leader *rig.Node) {
	a.stopReplicasThenLeader(leader)
	a.shell(leader, `printf '%s\n' {{.Scope}} 'Yes I am aware' | patronictl -c {{.Config}} remove {{.Scope}}`)
	a.shell(leader, `pgbackrest --stanza=db --delta --type=name --target={{.RestorePoint}} --target-action=promote restore
pg_ctl start -w -t 100 -l {{.Home}}/recovery.log \
	-o '--config-file={{.Home}}/main/postgresql.conf -c hot_standby=off -c archive_command=/bin/true'`)
	a.awaitValue(leader, "SELECT pg_is_in_recovery()", "f")
	a.shell(leader, "pg_ctl stop -w -m fast")
	for _, d := range a.Nodes {
		d.ReplaceInConfig("method: initdb", "method: pgbackrest")
	}
	leader.Start()
	a.awaitOK(leader, "/leader")
	for _, d := range a.OtherNodes(leader) {
		d.Start()
		a.awaitOK(d, "/health")
	}
}
