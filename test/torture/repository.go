//go:build linux

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// repositoryDisk returns the disk that all machines mount at backupsDir.
func (o *options) repositoryDisk() *disk {
	return &disk{image: o.scratch + "/backups.img", dir: o.scratch + "/backups"}
}

// repositoryFault returns a fault of the repository. Such faults wait for each other, because there is only one repository.
func repositoryFault(name string, inject func(*disk) (heal func() error, err error), repair func(*cluster) error) fault {
	f := fault{name: name, isTolerated: true, hitsRepository: true, repair: repair}
	f.inject = func(c *cluster, _ *machine, _ *rand.Rand) (func() error, error) {
		c.repositoryMu.Lock()
		heal, err := inject(c.options.repositoryDisk())
		if err != nil {
			c.repositoryMu.Unlock()
			return nil, err
		}
		return func() error {
			defer c.repositoryMu.Unlock()
			return heal()
		}, nil
	}
	return f
}

func denyAccess(d *disk) (allow func() error, err error) {
	return func() error { return os.Chmod(d.dir, 0o755) }, os.Chmod(d.dir, 0)
}

// emptyRepository deletes all files as rm -r does, while the cluster may be writing them. They do not come back.
func emptyRepository(d *disk) (heal func() error, err error) {
	err = retry(time.Minute, func() error {
		dirs, err := filepath.Glob(filepath.Join(d.dir, filepath.Base(repository), "*"))
		for _, dir := range dirs {
			err = errors.Join(err, os.RemoveAll(dir))
		}
		return err
	})
	return func() error { return nil }, err
}

// createRepositoryAgain runs the one command that an emptied repository needs.
func createRepositoryAgain(c *cluster) error {
	return runCommands(pgregent(c.members[0], "backup", "enable", "--force"))
}

// awaitBackups waits until the primary has archived its WAL, and the cluster says that it can be restored from a tested backup.
func (c *cluster) awaitBackups() error {
	if err := c.awaitArchive(); err != nil {
		return err
	}
	return retry(recoveryTimeout, func() error {
		var status struct {
			Error    string `json:"repository_error"`
			Untested bool
			Ranges   []any
			Defects  []struct{ Superseded bool }
		}
		text, err := c.leader.output("pgregent", "backup", "list", "--format", "json")
		if err == nil {
			err = json.Unmarshal([]byte(text), &status)
		}
		hasDefect := slices.ContainsFunc(status.Defects, func(d struct{ Superseded bool }) bool { return !d.Superseded })
		if err != nil || status.Error != "" || status.Untested || len(status.Ranges) == 0 || hasDefect {
			return errors.Join(err, fmt.Errorf("the backups have not recovered:\n%s", text))
		}
		return nil
	})
}

// awaitArchive waits until all WAL that the primary has written is in the repository.
func (c *cluster) awaitArchive() error {
	segment, err := c.queryPrimary("SELECT pg_walfile_name(pg_switch_wal())")
	if err != nil {
		return err
	}
	err = retry(recoveryTimeout, func() error {
		return c.leader.run("sh", "-c", `find "$0" -name "$1-*" ! -name '*.tmp' | grep .`, repository+"/archive", segment)
	})
	if err != nil {
		return fmt.Errorf("the last WAL segment was not archived: %w", err)
	}
	return nil
}
