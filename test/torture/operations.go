//go:build linux

package main

import (
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// An operation is planned work that runs during faults.
type operation struct {
	name string
	// plan runs before the faults. It returns the steps, each of which is repeated until it succeeds, as an operator would.
	plan func(c *cluster, rng *rand.Rand) (steps []func() error, err error)
}

// stepTimeout is how long a step of an operation is repeated. The faults end much sooner.
const stepTimeout = 4 * time.Minute

func operations() []operation {
	return []operation{
		commandOperation("switchover", "switchover", "--force"),
		commandOperation("rolling restart", "restart", "--rolling", "--allow-degraded", "--force"),
		commandOperation("backup", "backup", "run"),
		{"package upgrade", upgradePackages},
		{"member replacement", replaceMember},
		{"CA rotation", rotateCA},
	}
}

func runSteps(steps []func() error) error {
	for _, step := range steps {
		logged := ""
		err := retry(stepTimeout, func() error {
			err := step()
			if err != nil && err.Error() != logged {
				logged = err.Error()
				log.Printf("repeating a command after: %.300s", strings.ReplaceAll(logged, "\n", " "))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// pgregent returns a step that runs a command on a machine.
func pgregent(m *machine, args ...string) func() error {
	return func() error { return m.run(append([]string{"pgregent"}, args...)...) }
}

func commandOperation(name string, args ...string) operation {
	return operation{name, func(c *cluster, rng *rand.Rand) ([]func() error, error) {
		return []func() error{pgregent(pick(rng, c.dataMembers()), args...)}, nil
	}}
}

func upgradePackages(c *cluster, rng *rand.Rand) (steps []func() error, _ error) {
	for _, m := range shuffled(rng, slices.Clone(c.members)) {
		steps = append(steps, m.installPackage)
	}
	return steps, nil
}

// replaceMember wipes a member, which may be the leader, and follows "Replace a machine" in docs/tasks/embedded-dcs.md. The faults
// begin only when the cluster accepts writes again, because the loss of a second copy before then is outside the guarantees.
func replaceMember(c *cluster, rng *rand.Rand) ([]func() error, error) {
	m := pick(rng, c.members)
	survivor := others(c.dataMembers(), m)[0]
	log.Printf("wiping %s", m)
	if err := inOrder(m.losePower, m.install); err != nil {
		return nil, err
	}
	err := runSteps([]func() error{pgregent(survivor, "member", "remove", m.name, "--force")})
	return []func() error{func() error {
		if m.run("systemctl", "is-active", m.unit()) == nil {
			return nil // A fault has interrupted only the wait for the member.
		}
		return c.join(m, survivor)
	}}, err
}

// rotateCA follows docs/tasks/rotate.md.
func rotateCA(c *cluster, _ *rand.Rand) (steps []func() error, _ error) {
	first := c.members[0]
	dir := fmt.Sprintf("%s/ca-%d", sharedDir, time.Now().Unix())
	steps = append(steps, func() error { return first.run("sh", "-c", `rm -rf "$0" && pgregent ca create "$0"`, dir) })
	for _, command := range []string{"trust", "switch", "retire"} {
		for _, m := range c.members {
			steps = append(steps, pgregent(m, "ca", command, dir+"/"+m.name+".json"))
		}
		steps = append(steps, func() error { return c.trustCAsOf(first) })
	}
	return steps, nil
}

// upgradeMajorVersion follows docs/tasks/upgrade.md.
func upgradeMajorVersion(c *cluster, rng *rand.Rand) ([]func() error, error) {
	m := pick(rng, c.dataMembers())
	c.version = c.options.upgradeTo
	upgrade := func() error {
		// The members continue an upgrade whose command was interrupted.
		if version, _ := c.query(m, "postgres", "SHOW server_version_num"); strings.HasPrefix(version, c.version) {
			return nil
		}
		return m.run("pgregent", "upgrade", "--to", c.version, "--bin-dir", binDir(c.version), "--force")
	}
	return []func() error{upgrade, pgregent(m, "upgrade", "--cleanup", "--force"), pgregent(m, "backup", "run")}, nil
}

func pick[T any](rng *rand.Rand, values []T) T { return values[rng.IntN(len(values))] }
