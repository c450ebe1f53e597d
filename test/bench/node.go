package main

import (
	"os"

	"github.com/pgregent/pgregent/test/internal/lab"
)

// serverSettings are the PostgreSQL parameters shared by the nodes and the baseline servers.
var serverSettings = [][2]string{{"shared_buffers", "32MB"}, {"max_connections", "50"}, {"wal_log_hints", "on"}}

// node is one daemon.
type node struct {
	*lab.Node
	probe *probe
}

// agentPIDs returns the PIDs of the daemon and its children, except PostgreSQL and the guard.
func (n *node) agentPIDs() []int {
	top := n.PID()
	if top == 0 {
		return nil
	}
	return lab.FindPIDs(func(pid int, dir string) bool {
		if pid == top {
			return true
		}
		cwd, _ := os.Readlink(dir + "/cwd")
		return lab.ParentPID(pid) == top && cwd != n.DataDir && lab.CommandName(pid) != "pgregent-guard"
	})
}
