package stacks

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

const perconaRoleLabel = "postgres-operator.crunchydata.com/role"

// perconaClusterConfig is the part of the configuration that all Pods share. Every connection is authenticated by a
// certificate or by the operating system. There is no section for the superuser.
const perconaClusterConfig = `scope: {{.Scope}}
kubernetes:
  context: '{{.DCS}}'
  namespace: {{.Scope}}
  role_label: ` + perconaRoleLabel + `
  scope_label: postgres-operator.crunchydata.com/patroni
  use_endpoints: true
  labels: {postgres-operator.crunchydata.com/cluster: hippo}
postgresql:
  authentication:
    replication: &certificate
      username: {{.Replicator}}
      sslmode: verify-ca
      sslcert: {{.Home}}/replication/{{.Replicator}}.crt
      sslkey: {{.Home}}/replication/{{.Replicator}}.key
      sslrootcert: {{.Home}}/replication/ca.crt
    rewind: *certificate
restapi: {cafile: {{.TLS}}/ca.crt, certfile: {{.TLS}}/server.pem, keyfile: null, verify_client: optional}
ctl: {cacert: {{.TLS}}/ca.crt, certfile: {{.TLS}}/server.pem, keyfile: null, insecure: false}
watchdog: {mode: "off"}
`

// perconaInstanceConfig is the part for one Pod. WAL is in a separate directory.
const perconaInstanceConfig = `kubernetes: {}
restapi: {}
tags: {}
postgresql:
  pgpass: {{.Home}}/.pgpass
  use_unix_socket: true
  basebackup: ["waldir={{.DataDir}}_wal"]
  create_replica_methods: [pgbackrest, basebackup]
  pgbackrest:
    command: >-
      bash -c 'mkdir -p -m 700 "$PGDATA" && exec "$@"' - pgbackrest restore --delta --stanza=db --type=standby
      --link-map=pg_wal={{.DataDir}}_wal
    keep_data: true
    no_leader: true
    no_params: true
`

// The bootstrap sections, which are present only until the cluster has a system identifier.
const (
	perconaInitdb = `bootstrap:
  method: initdb
  initdb: [data-checksums, encoding=UTF8, "waldir={{.DataDir}}_wal"]
`
	perconaExisting = `bootstrap:
  method: existing
  existing: {command: 'mv "{{.DataDir}}_bootstrap" "{{.DataDir}}"', no_params: "true"}
`
)

// perconaDynamicConfig takes further parameters.
const perconaDynamicConfig = `{"ttl": 30, "loop_wait": 2, "postgresql": {"use_slots": false, "use_pg_rewind": true,
  "pg_hba": ["local all \"{{.Superuser}}\" peer", "hostssl replication,postgres \"{{.Replicator}}\" all cert",
    "host all \"{{.Replicator}}\" all reject", "hostssl all all all scram-sha-256"],
  "parameters": {"unix_socket_directories": "{{.Root}},{{.Root}}/new", "wal_level": "logical",
    "shared_buffers": "16MB", "fsync": "off",
    "ssl": "on", "ssl_cert_file": "{{.TLS}}/server.crt", "ssl_key_file": "{{.TLS}}/server.key",
    "ssl_ca_file": "{{.TLS}}/ca.crt", "archive_mode": "on", "archive_command": "pgbackrest --stanza=db archive-push \"%%p\"",
    "restore_command": "pgbackrest --stanza=db archive-get %%f \"%%p\"", %s} } }`

// perconaCopyCertificates is what a Pod does at its start, and whenever the mounted certificates change.
const perconaCopyCertificates = "install -D -m 600 -t {{.Home}}/replication {{.TLS}}/{ca.crt,{{.Replicator}}.crt,{{.Replicator}}.key}"

// percona performs the steps of Percona's operator. It runs patronictl in the Pods, without -c.
type percona struct{ podCluster }

func TestPercona(t *testing.T) {
	p := newPercona(t)
	p.runLifecycle(p)
}

// TestPerconaMajorUpgrade shuts the cluster down without a pause, upgrades the primary's volume as the operator's Job does,
// and starts the Pods with new data directories and without the Endpoints. There is no backup, so replicas use pg_basebackup.
func TestPerconaMajorUpgrade(t *testing.T) {
	p := newPercona(t)
	primary, replica := p.Nodes[0], p.Nodes[1]
	signal := func(d *rig.Node) string { return filepath.Join(d.DataDir, "standby.signal") }
	p.deploy(primary)
	p.sql(primary, "CREATE TABLE kept AS SELECT 1 AS n")
	p.addMember(replica)
	p.configure(primary)
	p.awaitValue(primary, "SHOW work_mem", "7MB")

	p.deletePods(replica)
	p.deletePods(primary)
	require.FileExists(t, signal(replica))
	require.NoFileExists(t, signal(primary))

	newBin := postgrestest.BinDir(t, "17")
	p.shell(primary, `set -e
`+newBin+`/initdb --no-sync -k -E UTF8 -D ${PGDATA}17 --waldir=${PGDATA}17_wal
`+newBin+`/pg_upgrade --no-sync --link -b {{.PGBin}} -d $PGDATA -D ${PGDATA}17 --socketdir={{.Root}}
cp $PGDATA/patroni.dynamic.json ${PGDATA}17`)
	p.deleteObjects("endpoints", "", "-config", "-failover", "-sync", "-sessions")
	for _, d := range []*rig.Node{primary, replica} {
		d.DataDir += "17"
		p.env[d] = append(p.env[d], "PGDATA="+d.DataDir, "PATRONI_POSTGRESQL_DATA_DIR="+d.DataDir,
			"PATRONI_POSTGRESQL_CONFIG_DIR="+d.DataDir, "PATRONI_POSTGRESQL_BIN_DIR="+newBin)
	}
	p.startPod(primary, "")
	p.awaitPrimary(primary)
	p.awaitValue(primary, "SHOW work_mem", "7MB")
	require.FileExists(t, signal(primary))
	p.addMember(replica)
	p.awaitValue(replica, "SELECT current_setting('server_version_num')::int / 10000 + n FROM kept", "18")
}

func newPercona(t *testing.T) percona {
	c := newPodCluster(t, "hippo-ha", map[string]string{
		"postgres-operator.crunchydata.com/cluster": "hippo", "postgres-operator.crunchydata.com/patroni": "hippo-ha"})
	c.scheme = "https"
	c.setPermissions(map[string]string{
		"endpoints": "create deletecollection get list patch watch", "pods": "get list patch watch", "services": "create"})
	for _, d := range c.Nodes {
		d.ConfigFile = c.home(d, "etc") // a directory
		c.env[d] = append(c.env[d], strings.Split(c.expand(d, `PATRONI_NAME={{.Name}}
PATRONI_KUBERNETES_POD_IP={{.PodIP}}
PATRONI_POSTGRESQL_CONNECT_ADDRESS=127.0.0.1:{{.PGPort}}
PATRONI_POSTGRESQL_LISTEN=127.0.0.1:{{.PGPort}}
PATRONI_POSTGRESQL_CONFIG_DIR={{.DataDir}}
PATRONI_POSTGRESQL_DATA_DIR={{.DataDir}}
PATRONI_RESTAPI_CONNECT_ADDRESS=127.0.0.1:{{.APIPort}}
PATRONI_RESTAPI_LISTEN=*:{{.APIPort}}
PATRONICTL_CONFIG_FILE={{.Config}}
KUBERNETES_SERVICE_PORT=443
PGDATA={{.DataDir}}
PGHOST={{.Root}}
PGPORT={{.PGPort}}`), "\n")...)
		c.env[d] = append(c.env[d], "PATRONI_KUBERNETES_PORTS=- name: postgres\n  port: 5432\n  protocol: TCP\n")
	}
	return percona{c}
}

func (p percona) writeConfig(d *rig.Node, bootstrap string) {
	shared := perconaClusterConfig
	if bootstrap != "" {
		shared += "bootstrap:\n  dcs: " + strings.ReplaceAll(fmt.Sprintf(perconaDynamicConfig, `"max_connections": 50`), "\n", "") + "\n"
	}
	p.render(d, d.ConfigFile+"/~postgres-operator_cluster.yaml", shared)
	p.render(d, d.ConfigFile+"/~postgres-operator_instance.yaml", perconaInstanceConfig+bootstrap)
}

// startPod runs the init container, starts the member and waits for the probes.
func (p percona) startPod(d *rig.Node, bootstrap string) {
	p.writeConfig(d, bootstrap)
	p.shell(d, perconaCopyCertificates+`
test -d ${PGDATA}_bootstrap || mkdir -p -m 700 $PGDATA
rm -f $PGDATA/recovery.signal`)
	p.createPod(d)
	p.awaitOK(d, "/liveness")
	p.awaitOK(d, "/readiness")
}

// bootstrap starts the only Pod that may run until the cluster has a system identifier.
func (p percona) bootstrap(d *rig.Node, method string) {
	p.startPod(d, method)
	p.await("the cluster has a system identifier", func() bool {
		return p.get("endpoints/" + p.Scope + "-config").Metadata.Annotations["initialize"] != ""
	})
	p.writeConfig(d, "")
	p.awaitPrimary(d)
}

func (p percona) awaitPrimary(d *rig.Node) {
	p.awaitLabel(d, perconaRoleLabel, "primary")
	p.awaitStatusAnnotation(d, `"role":"primary"`)
	p.awaitService(d)
	require.Equal(p.T, []struct{ Name string }{{"postgres"}}, p.get("endpoints/" + p.Scope).Subsets[0].Ports)
	p.awaitOK(d, "/primary")
}

// awaitStatusAnnotation waits for a substring, because the operator does not parse the annotation.
func (p percona) awaitStatusAnnotation(d *rig.Node, text string) {
	p.await("the status annotation of "+d.Name+" contains "+text, func() bool {
		return strings.Contains(p.get("pods/" + d.Name).Metadata.Annotations["status"], text)
	})
}

func (p percona) deploy(first *rig.Node) {
	p.bootstrap(first, perconaInitdb)
	require.Regexp(p.T, `^patronictl version 4\.\d+\.\d+$`, p.shell(first, "patronictl version"))
}

func (p percona) backUp(leader *rig.Node) { p.backUpWithBackRest(leader) }

func (p percona) addMember(d *rig.Node) {
	p.startPod(d, "")
	p.awaitLabel(d, perconaRoleLabel, "replica")
}

// configure sends the same configuration twice, as every reconciliation does.
func (p percona) configure(leader *rig.Node) {
	for range 2 {
		p.shell(leader, "patronictl edit-config --replace=- --force <<'END'\n"+
			fmt.Sprintf(perconaDynamicConfig, `"max_connections": 60, "work_mem": "7MB"`)+"\nEND")
	}
}

// restart restarts the primary first, whichever parameter has changed.
func (p percona) restart(leader *rig.Node) {
	for _, d := range p.Nodes {
		p.awaitStatusAnnotation(d, `"pending_restart":true`)
	}
	p.shell(leader, "patronictl restart --pending --force --role=primary {{.Scope}}")
	p.await("no Pod has a pending restart", func() bool {
		for _, d := range p.OtherNodes(leader) {
			if strings.Contains(p.get("pods/" + d.Name).Metadata.Annotations["status"], `"pending_restart":true`) {
				p.shell(d, "patronictl restart --pending --force --role=replica {{.Scope}}")
				return false
			}
		}
		return true
	})
}

func (p percona) switchOver(leader *rig.Node) {
	before := p.timeline(leader)
	out := p.shell(leader, "patronictl switchover --scheduled=now --force --candidate= --primary={{.Name}}")
	require.Contains(p.T, out, "switched over")
	p.awaitPrimary(p.awaitReplication())
	p.awaitLabel(leader, perconaRoleLabel, "replica")
	require.Greater(p.T, p.timeline(leader), before)
}

// timeline returns the leader's timeline. Any output on standard error is an error for the operator.
func (p percona) timeline(d *rig.Node) int {
	stdout, stderr, err := p.tryShell(d, "patronictl list --format json")
	require.NoError(p.T, err)
	require.Empty(p.T, stderr)
	var members []struct {
		Role, State string
		TL          int
	}
	require.NoError(p.T, json.Unmarshal([]byte(stdout), &members))
	for _, m := range members {
		if m.Role == "Leader" && m.State == "running" {
			return m.TL
		}
	}
	require.Fail(p.T, "no running leader", stdout)
	return 0
}

// reloadCertificates sends no signal. The operator's sidecar signals only a postmaster whose parent is PID 1, and that of
// a member is the guard, so the agent has to notice the new files itself.
func (p percona) reloadCertificates(d *rig.Node) { p.shell(d, perconaCopyCertificates) }

// restore stops all Pods at once and deletes three of the Endpoints. A job recovers the leader's volume and renames the
// data directory. The other members return with their old volumes.
func (p percona) restore(leader *rig.Node) {
	p.deletePods(p.Nodes...)
	p.deleteObjects("endpoints", "", "-config", "-failover")
	p.render(leader, p.home(leader, "restore.conf"), `data_directory = '{{.DataDir}}'
hba_file = '{{.DataDir}}/pg_hba.conf'
port = {{.PGPort}}
unix_socket_directories = '{{.Root}}'
archive_mode = on
archive_command = false
`)
	p.shell(leader, `pgbackrest restore --stanza=db --delta --link-map=pg_wal=${PGDATA}_wal \
	--type=name --target={{.RestorePoint}} --target-action=promote
rm -f $PGDATA/patroni.dynamic.json
pg_ctl start -w -t 100 -l {{.Home}}/recovery.log -o '-c config_file={{.Home}}/restore.conf'`)
	p.awaitValue(leader, "SELECT pg_is_in_recovery()", "f")
	p.shell(leader, "pg_ctl stop -w && mv $PGDATA ${PGDATA}_bootstrap")
	p.bootstrap(leader, perconaExisting)
	for _, d := range p.OtherNodes(leader) {
		p.addMember(d)
	}
}
