//go:build linux

package main

import (
	"errors"
	"os"
	"strings"
)

// The restores run after the workload, because they discard commits. Each must yield the workload's final state.

// planRestoreInPlace empties a table, and returns the commands that undo that.
func (c *cluster) planRestoreInPlace(state string) ([]func() error, error) {
	target, err := c.queryPrimary("SELECT pg_current_wal_insert_lsn()")
	if err == nil {
		_, err = c.queryPrimary("DELETE FROM ledger")
	}
	restore := func() error {
		if c.hasState(state) == nil {
			return nil // The members have continued a restore whose command was interrupted.
		}
		err := c.members[0].run("pgregent", "restore", "--in-place", "--to-lsn", target, "--force")
		if err != nil && strings.Contains(err.Error(), "--confirm") {
			return c.members[0].run("pgregent", "restore", "--in-place", "--confirm", "--force")
		}
		return err
	}
	return []func() error{restore, func() error { return errors.Join(c.awaitHealthy(), c.hasState(state)) }}, err
}

// archiveAndPowerOff waits until all WAL is archived, saves the repository's key, and turns all members off.
func (c *cluster) archiveAndPowerOff() error {
	if err := c.awaitArchive(); err != nil {
		return err
	}
	key, err := c.leader.output("pgregent", "backup", "key")
	if err != nil {
		return err
	}
	c.saveLogs()
	return errors.Join(os.WriteFile(c.options.scratch+"/shared/key", []byte(key), 0o644), onAll(c.members, (*machine).losePower))
}

// restoreLostCluster restores the cluster once, or with a power loss at every step if i is not nil and the options select that.
func restoreLostCluster(c *cluster, i *interrupter, state string) error {
	const name = "restore of a lost cluster"
	plan := func() ([]func() error, error) { return c.planRestoreOfLostCluster(state) }
	if i != nil && c.options.operations.MatchString(name) {
		return i.repeat(name, plan)
	}
	commands, err := plan()
	if err != nil {
		return err
	}
	return inOrder(commands...)
}

// planRestoreOfLostCluster installs a new machine, and returns the commands that restore the cluster on it.
func (c *cluster) planRestoreOfLostCluster(state string) ([]func() error, error) {
	m := c.members[0]
	var err error
	if m.isOn() {
		err = m.losePower()
	}
	if err == nil {
		err = m.install()
	}
	return []func() error{
		func() error { return c.init(m, "--restore", repository, "--key-file", sharedDir+"/key") },
		func() error { return c.hasState(state) },
	}, err
}

func (c *cluster) hasState(want string) error {
	state, err := c.queryPrimary(stateSQL)
	if err == nil && state != want {
		err = errors.New("the restored database differs from the original")
	}
	return err
}
