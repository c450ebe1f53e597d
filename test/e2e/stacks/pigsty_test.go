package stacks

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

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

func TestPigsty(t *testing.T) {
	c := newCluster(t, rig.Options{})
	t.Cleanup(func() {
		for _, d := range c.Nodes {
			if log, err := os.ReadFile(c.home(d, "patroni.log")); err == nil && t.Failed() {
				t.Logf("patroni.log of %s:\n%s", d.Name, log)
			}
		}
	})
	c.runLifecycle(pigsty{c}, nil)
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
