package stacks

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// spiloConfig has the member's name below postgresql, deprecated spellings, and keys that come from Kubernetes' own
// environment variables. It ends in the bootstrap section. A directory stands in for the object store.
const spiloConfig = `scope: '{{.Scope}}'
namespace: {{.Scope}}
restapi:
  listen: ':{{.APIPort}}'
  connect_address: 127.0.0.1:{{.APIPort}}
kubernetes:
  context: '{{.DCS}}'
  labels: {application: spilo}
  bootstrap_labels: {critical-operation: 'true'}
  scope_label: cluster-name
  role_label: spilo-role
  leader_label_value: master
  standby_leader_label_value: master
  bypass_api_service: true
  port: tcp://10.96.0.1:443
  service_host: 10.96.0.1
postgresql:
  name: {{.Name}}
  pgpass: {{.Home}}/pgpass
  use_unix_socket: true
  use_unix_socket_repl: true
  listen: 127.0.0.1:{{.PGPort}}
  connect_address: 127.0.0.1:{{.PGPort}}
  data_dir: {{.DataDir}}
  bin_dir: {{.PGBin}}
  parameters:
    unix_socket_directories: {{.Root}}
    archive_command: cp "%p" "{{.Home}}/segment" && mv "{{.Home}}/segment" "{{.Root}}/archive/%f"
    shared_buffers: 16MB
    fsync: 'off'
    ssl: 'on'
    ssl_cert_file: {{.TLS}}/server.crt
    ssl_key_file: {{.TLS}}/server.key
    shared_preload_libraries: pg_stat_statements
    bg_mon.history_buckets: 120
  pg_hba:
  - local all all trust
  - local replication {{.Replicator}} trust
  - hostssl replication {{.Replicator}} all md5
  - hostnossl all all all reject
  - hostssl all all all md5
  recovery_conf:
    restore_command: cp "{{.Root}}/archive/%f" "%p"
  authentication:
    superuser: {username: {{.Superuser}}, password: super-secret}
    replication: {username: {{.Replicator}}, password: rep-secret}
  callbacks: {on_role_change: /bin/true zalandos true}
  create_replica_method: [basebackup_fast_xlog]
  basebackup_fast_xlog: {command: {{.Home}}/bin/create-replica, retries: 2}
bootstrap:
  post_init: {{.Home}}/bin/post-init "zalandos"
  initdb: [auth-host: scram-sha-256, auth-local: trust, encoding: UTF8, data-checksums]
  users: {admin: {password: admin-secret, options: [createrole, createdb]}}
  dcs:
    ttl: 30
    loop_wait: 2
    retry_timeout: 10
    maximum_lag_on_failover: 33554432
    failsafe_mode: false
    postgresql:
      use_pg_rewind: true
      use_slots: true
      parameters: {archive_mode: "on", wal_level: hot_standby, wal_log_hints: 'on', max_connections: '50'}
`

// spiloEndpointsConfig is added to the section kubernetes unless the operator is configured for ConfigMaps.
const spiloEndpointsConfig = `  use_endpoints: true
  pod_ip: {{.PodIP}}
  ports: [{name: postgresql, port: 5432}]
`

const spiloCloneConfig = `  method: clone
  clone:
    command: {{.Home}}/bin/clone
    recovery_conf:
      restore_command: cp "{{.Root}}/archive/%f" "%p"
      recovery_target_timeline: latest
      recovery_target_action: promote
      recovery_target_name: {{.RestorePoint}}
`

// spiloCreateReplica copies no WAL. It leaves pg_receivewal running, with a watcher that stops it once the replica
// streams.
const spiloCreateReplica = `#!/bin/bash -eu
for option; do case $option in --connstring=*) source=${option#*=};; esac; done
rm -rf {{.DataDir}} {{.Home}}/wal
mkdir {{.Home}}/wal
pg_receivewal -D {{.Home}}/wal -d "$source" &
receiver=$!
(
	until psql -XAt -h {{.Root}} -p {{.PGPort}} -d postgres -c 'SELECT status FROM pg_stat_wal_receiver' 2>&1 | grep -qx streaming; do
		kill -0 $receiver
		sleep 0.2
	done
	kill $receiver && touch {{.Home}}/receiver-finished
) &
pg_basebackup -c fast -X none -D {{.DataDir}} -d "$source"
`

// spiloClone performs the recovery itself, under the new cluster's name, and leaves the server running.
const spiloClone = `#!/bin/bash -eu
export PGDATA={{.DataDir}}
cp -a {{.Root}}/backup $PGDATA
rm -f $PGDATA/standby.signal
touch $PGDATA/recovery.signal
pg_ctl start -w -t 100 -l {{.Home}}/recovery.log -o "-p {{.PGPort}} -c max_connections=60 -c archive_command= -c recovery_target_action=promote \
	-c recovery_target_name={{.RestorePoint}} -c restore_command='cp {{.Root}}/archive/%f %p'"
until psql -XAt -h {{.Root}} -p {{.PGPort}} -d postgres -c 'SELECT pg_is_in_recovery()' | grep -qx f; do
	pg_ctl status >/dev/null
	sleep 0.2
done
`

// spilo performs the steps of Spilo's scripts and of Zalando's operator, which uses the REST API without credentials.
type spilo struct {
	podCluster
	resource string // of the objects that hold the cluster's keys
}

func TestSpilo(t *testing.T) {
	for _, resource := range []string{"configmaps", "endpoints"} {
		t.Run(resource, func(t *testing.T) {
			s := spilo{newPodCluster(t, "acid", map[string]string{"application": "spilo", "cluster-name": "acid"}), resource}
			require.NoError(t, os.Mkdir(s.RootDir+"/archive", 0o700))
			for _, d := range s.Nodes {
				s.render(d, d.ConfigFile, s.config())
				s.render(d, s.program(d, "create-replica"), spiloCreateReplica)
				s.render(d, s.program(d, "clone"), spiloClone)
				s.render(d, s.program(d, "post-init"), "#!/bin/sh\n"+`exec psql -X -d "$2" -c "CREATE TABLE IF NOT EXISTS $1 ()"`)
			}
			s.runLifecycle(s)
		})
	}
}

// config returns the template of the configuration file.
func (s spilo) config() string {
	if s.resource == "endpoints" {
		return strings.Replace(spiloConfig, "kubernetes:\n", "kubernetes:\n"+spiloEndpointsConfig, 1)
	}
	return spiloConfig
}

// deploy creates the Endpoints of the Service before the first Pod, as the operator does if they hold the leader key.
func (s spilo) deploy(first *rig.Node) {
	if s.resource == "endpoints" {
		s.api.MustRequest(http.MethodPost, s.path("endpoints"),
			map[string]any{"metadata": map[string]any{"name": s.Scope, "labels": s.labels}}, nil)
	}
	s.createPod(first)
	s.awaitPrimary(first)
	s.awaitValue(first, "SELECT count(*) FROM zalandos", "0")
}

func (s spilo) awaitPrimary(d *rig.Node) {
	s.awaitLabel(d, "spilo-role", "master")
	s.awaitLabel(d, "critical-operation", "")
	if s.resource == "endpoints" { // With ConfigMaps, the Service selects the label.
		s.awaitService(d)
	}
	s.awaitOK(d, "/primary")
}

func (s spilo) backUp(leader *rig.Node) {
	s.awaitShell(leader, "pg_basebackup -c fast -N -U {{.Replicator}} -D {{.Root}}/backup")
}

func (s spilo) addMember(d *rig.Node) {
	s.createPod(d)
	s.awaitLabel(d, "spilo-role", "replica")
	s.awaitOK(d, "/readiness")
	s.awaitShell(d, "rm {{.Home}}/receiver-finished")
}

// configure compares the configuration with the manifest and sends the differences. The operator puts pg_hba at the top
// level, where it has no effect, and sends the zero value of a setting that the manifest omits.
func (s spilo) configure(leader *rig.Node) {
	var config struct {
		TTL        uint32
		LoopWait   uint32  `json:"loop_wait"`
		MaximumLag float32 `json:"maximum_lag_on_failover"`
		PostgreSQL struct{ Parameters map[string]any }
	}
	replica := s.OtherNodes(leader)[0]
	require.NoError(s.T, json.Unmarshal(s.mustRequest(replica, http.MethodGet, "/config", ""), &config))
	require.Equal(s.T, "50", fmt.Sprint(config.PostgreSQL.Parameters["max_connections"]))
	s.mustRequest(replica, http.MethodPatch, "/config", `{"pg_hba": ["hostssl all all all md5"], "synchronous_node_count": 0,
		"slots": {"removed": null}, "postgresql": {"parameters": {"max_connections": "60", "work_mem": "7MB"}}}`)
	s.mustRequest(replica, http.MethodPatch, "/config", `{"standby_cluster": null}`)
}

func (s spilo) restart(leader *rig.Node) {
	for _, d := range append(s.OtherNodes(leader), leader) {
		s.mustRequest(d, http.MethodPost, "/restart", `{"restart_pending": true}`)
		s.awaitReplication()
	}
}

// switchOver is the end of a rolling update: the operator moves the leadership and then replaces the former leader's Pod.
func (s spilo) switchOver(leader *rig.Node) {
	candidate := s.OtherNodes(leader)[0]
	s.mustRequest(leader, http.MethodPost, "/switchover",
		fmt.Sprintf(`{"leader": %q, "member": %q, "scheduled_at": ""}`, leader.Name, candidate.Name))
	s.awaitPrimary(candidate)
	s.deletePods(leader)
	s.createPod(leader)
	s.awaitLabel(leader, "spilo-role", "replica")
}

func (s spilo) reloadCertificates(d *rig.Node) { s.shell(d, "pg_ctl reload") }

// restore deletes the cluster with its volumes, and creates it again as a clone of its own backup. The operator does not
// know of pgregent's object for sessions, so that one remains.
func (s spilo) restore(*rig.Node) {
	s.deletePods(s.Nodes...)
	s.deleteObjects(s.resource, "", "-leader", "-config", "-sync", "-failover")
	for _, d := range s.Nodes {
		s.shell(d, "rm -rf {{.DataDir}} {{.DataDir}}.{pgregent,old}")
		s.render(d, d.ConfigFile, s.config()+spiloCloneConfig)
	}
	first := s.Nodes[0]
	s.deploy(first)
	for _, d := range s.OtherNodes(first) {
		s.addMember(d)
	}
}
