package rig

import (
	"os"
	"os/exec"
	"slices"
	"syscall"

	"github.com/stretchr/testify/require"
)

// stateSuffix turns the path of a data directory into that of the agent's state directory.
const stateSuffix = ".pgregent"

// Snapshot is a crash-consistent copy of a node's data directory and state directory, like a file system snapshot. It
// can be restored once.
type Snapshot struct {
	node *Node
	data string
}

// Snapshot copies the node's directories while its PostgreSQL is suspended.
func (d *Node) Snapshot() Snapshot {
	t := d.Cluster.T
	t.Helper()
	s := Snapshot{node: d, data: d.DataDir + ".snapshot"}
	defer signalAll(syscall.SIGCONT, d.suspendServers())
	require.NoError(t, copyDirectory(d.DataDir, s.data))
	// The agent keeps running, and cp fails if it renames a temporary file meanwhile.
	var err error
	for range 5 {
		if err = copyDirectory(d.DataDir+stateSuffix, s.data+stateSuffix); err == nil {
			break
		}
	}
	require.NoError(t, err)
	return s
}

// RollBackData restores the data directory and crashes PostgreSQL. The agent is not touched.
func (s Snapshot) RollBackData() {
	d := s.node
	d.Cluster.T.Helper()
	pids := d.suspendServers()
	require.NoError(d.Cluster.T, os.Rename(d.DataDir, d.DataDir+".discarded"))
	require.NoError(d.Cluster.T, os.Rename(s.data, d.DataDir))
	signalAll(syscall.SIGKILL, pids)
	reap(pids)
	require.NoError(d.Cluster.T, os.RemoveAll(d.DataDir+".discarded"))
}

// RollBackMachine kills everything on the node and restores both directories. The caller starts the node again.
func (s Snapshot) RollBackMachine() {
	d := s.node
	d.Cluster.T.Helper()
	d.KillMachine()
	for _, suffix := range []string{"", stateSuffix} {
		require.NoError(d.Cluster.T, os.RemoveAll(d.DataDir+suffix))
		require.NoError(d.Cluster.T, os.Rename(s.data+suffix, d.DataDir+suffix))
	}
}

// suspendServers sends SIGSTOP to every PostgreSQL process of the node, and returns their IDs.
func (d *Node) suspendServers() (suspended []int) {
	for {
		running := slices.DeleteFunc(d.ServerPIDs(), func(pid int) bool { return slices.Contains(suspended, pid) })
		if len(running) == 0 {
			return suspended
		}
		signalAll(syscall.SIGSTOP, running)
		suspended = append(suspended, running...)
	}
}

func signalAll(signal syscall.Signal, pids []int) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal)
	}
}

func copyDirectory(from, to string) error {
	if err := os.RemoveAll(to); err != nil {
		return err
	}
	return exec.Command("cp", "-a", from, to).Run()
}
