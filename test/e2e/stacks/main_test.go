// Package stacks replays what the automation of four Patroni distributions does to a cluster, with pgregent installed
// under Patroni's names. The configuration files and scripts have the same shape as theirs. Ansible, systemd, the
// operators and a kubelet do not run; the tests perform their steps. See docs/stacks.
package stacks

import (
	"os"
	"testing"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	os.Exit(rig.WithPrograms(func() int { return postgrestest.Main(m) }))
}
