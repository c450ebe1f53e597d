//go:build linux

package main

import (
	"fmt"
	"log"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"
)

// An operation is planned work that runs during faults.
type operation struct {
	name string
	// plan runs before the faults. It returns the commands, each of which is repeated until it succeeds, as an operator would.
	plan func(c *cluster, rng *rand.Rand) (commands []func() error, err error)
}

// repeatTimeout is how long a command of an operation is repeated. The faults end much sooner.
const repeatTimeout = 4 * time.Minute

func operations() []operation {
	return []operation{
		commandOperation("switchover", "switchover", "--force"),
		commandOperation("rolling restart", "restart", "--rolling", "--allow-degraded", "--force"),
		commandOperation("backup", "backup", "run"),
		{"clone", cloneStandby},
		{"rewind", rewindLeader},
		{"package upgrade", upgradePackages},
		{"member replacement", replaceMember},
		{"CA rotation", rotateCA},
	}
}

func (o *options) selectedOperations() []operation {
	return slices.DeleteFunc(operations(), func(op operation) bool { return !o.operations.MatchString(op.name) })
}

// tableLines matches line breaks, and the table of members that many commands print first.
var tableLines = regexp.MustCompile(`(?m)(^|: )[+|].*\n|\n`)

func runCommands(commands ...func() error) error {
	for _, command := range commands {
		logged := ""
		err := retry(repeatTimeout, func() error {
			err := command()
			if err != nil && err.Error() != logged {
				logged = err.Error()
				log.Printf("repeating a command after: %.300s", tableLines.ReplaceAllString(logged, " "))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// pgregent returns a command that runs on a machine.
func pgregent(m *machine, args ...string) func() error {
	return func() error { return m.run(append([]string{"pgregent"}, args...)...) }
}

func commandOperation(name string, args ...string) operation {
	return operation{name, func(c *cluster, rng *rand.Rand) ([]func() error, error) {
		return []func() error{pgregent(pick(rng, c.dataMembers()), args...)}, nil
	}}
}

func cloneStandby(c *cluster, rng *rand.Rand) ([]func() error, error) {
	m := pick(rng, others(c.dataMembers(), c.leader))
	reinit := pgregent(c.leader, "reinit", m.name, "--force", "--wait")
	return []func() error{func() error {
		if isStandby, _ := c.query(m, "postgres", "SELECT pg_is_in_recovery()"); isStandby == "f" {
			return nil // A fault has made it the leader, which cannot be cloned.
		}
		return reinit()
	}}, nil
}

// rewindLeader lets the leader diverge. It is rewound without any command, once another member has taken over.
func rewindLeader(c *cluster, rng *rand.Rand) ([]func() error, error) {
	powerOn, err := partitionAndLosePower(c, c.leader, rng)
	if err == nil {
		err = retry(resumeTimeout, func() error { _, err := c.queryPrimary("SELECT"); return err })
	}
	if err == nil {
		err = powerOn()
	}
	return nil, err
}

// upgradePackages installs the other package on one member after another, and waits until its agent runs the new program.
func upgradePackages(c *cluster, rng *rand.Rand) (commands []func() error, _ error) {
	if c.deb == testedDeb {
		c.deb = previousDeb
	} else {
		c.deb = testedDeb
	}
	for _, m := range shuffled(rng, slices.Clone(c.members)) {
		commands = append(commands,
			func() error { return m.installPackage(c.deb) },
			func() error {
				return m.run("sh", "-c", `test "/proc/$(systemctl show -P MainPID "$0")/exe" -ef /usr/bin/pgregent`, m.unit())
			})
	}
	return commands, nil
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
	err := runCommands(pgregent(survivor, "member", "remove", m.name, "--force"))
	return []func() error{func() error {
		if m.run("systemctl", "is-active", m.unit()) == nil {
			return nil // A fault has interrupted only the wait for the member.
		}
		return c.join(m, survivor)
	}}, err
}

// rotateCA follows docs/tasks/rotate.md.
func rotateCA(c *cluster, _ *rand.Rand) (commands []func() error, _ error) {
	first := c.members[0]
	dir := fmt.Sprintf("%s/ca-%d", sharedDir, time.Now().Unix())
	commands = append(commands, func() error { return first.run("sh", "-c", `rm -rf "$0" && pgregent ca create "$0"`, dir) })
	for _, phase := range []string{"trust", "switch", "retire"} {
		for _, m := range c.members {
			commands = append(commands, pgregent(m, "ca", phase, dir+"/"+m.name+".json"))
		}
		commands = append(commands, func() error { return c.trustCAsOf(first) })
	}
	return commands, nil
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
