package postgrestest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

// The methods in this file create data directories for the cases. They use the controller if it has the capability, and
// otherwise do what its operator would.

// initdb creates a cluster in the node's data directory.
func (n *node) initdb() {
	n.t.Helper()
	if n.caps.Bootstrap != nil {
		n.must("initdb", n.caps.Bootstrap.Initdb(n.callContext(), nil))
		return
	}
	passwordFile := filepath.Join(n.setup.Home, "initdb-password")
	n.must("write the password file", os.WriteFile(passwordFile, []byte(n.setup.SuperuserPassword), 0o600))
	n.runProgram("initdb", "--username", n.setup.Superuser, "--pwfile", passwordFile, "--auth", "scram-sha-256",
		"--locale", "C")
}

// prepareCluster creates the replication user on the running primary.
func (n *node) prepareCluster() {
	n.t.Helper()
	if n.caps.Bootstrap != nil {
		n.must("prepare cluster", n.caps.Bootstrap.PrepareCluster(n.callContext()))
		return
	}
	n.queryValue(fmt.Sprintf("CREATE ROLE %s LOGIN REPLICATION PASSWORD '%s'", n.setup.Replication, n.setup.ReplicationPassword))
}

// cloneFrom fills the node's empty data directory with a base backup of another node.
func (n *node) cloneFrom(from *node) {
	n.t.Helper()
	if n.caps.Clone != nil {
		n.must("clone", n.caps.Clone.Clone(n.callContext(), from.asSource(), nil))
		return
	}
	n.runProgram("pg_basebackup", "--host", from.setup.Host, "--port", strconv.Itoa(from.setup.Port),
		"--username", n.setup.Replication, "--checkpoint", "fast")
}

// runProgram runs initdb or pg_basebackup on the node's data directory.
func (n *node) runProgram(program string, args ...string) {
	n.t.Helper()
	if n.h.BinDir == "" {
		n.t.Fatalf("Harness.BinDir is not set: the suite needs %s, because the controller lacks a capability", program)
	}
	args = append(args, "--pgdata", n.setup.DataDir, "--no-sync")
	cmd := exec.CommandContext(n.callContext(), filepath.Join(n.h.BinDir, program), args...)
	cmd.Env = append(os.Environ(), "PGPASSWORD="+n.setup.ReplicationPassword)
	if out, err := cmd.CombinedOutput(); err != nil {
		n.t.Fatalf("%s: %s: %v\n%s", n.setup.Name, program, err, out)
	}
}
