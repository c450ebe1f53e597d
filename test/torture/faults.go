//go:build linux

package main

import (
	"errors"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"
)

// A fault affects one member's machine, or the repository, until heal is called.
type fault struct {
	name   string
	inject func(c *cluster, m *machine, rng *rand.Rand) (heal func() error, err error)
	// isTolerated reports that writes must resume while the fault lasts, if it is the only one.
	isTolerated bool
	// isAlone keeps other faults and operations away. For example, a member that returns without its latest writes,
	// together with a second fault, is outside the guarantees (docs/safety.md, "Beyond the assumptions").
	isAlone bool
	// hitsAllMachines keeps other faults away.
	hitsAllMachines bool
	// hitsRepository makes the round wait for the backups too.
	hitsRepository bool
	// repair is what an operator has to do once all faults of the round have ended, or nil.
	repair func(*cluster) error
}

func faults() []fault {
	return []fault{
		{name: "power loss", isTolerated: true, inject: func(_ *cluster, m *machine, _ *rand.Rand) (func() error, error) {
			return m.powerOn, m.losePower()
		}},
		{name: "power loss everywhere", hitsAllMachines: true, inject: func(c *cluster, _ *machine, _ *rand.Rand) (func() error, error) {
			return func() error { return onAll(c.members, (*machine).powerOn) }, onAll(c.members, (*machine).losePower)
		}},
		{name: "partition and power loss", isTolerated: true, inject: partitionAndLosePower},
		{name: "reboot", isTolerated: true, inject: func(_ *cluster, m *machine, _ *rand.Rand) (func() error, error) {
			return m.powerOn, m.shutDown("poweroff")
		}},
		{name: "planned reboot", isAlone: true, isTolerated: true, inject: rebootAndExpectHandover},
		{name: "rollback", isAlone: true, isTolerated: true, inject: rollBack},
		{name: "freeze", isTolerated: true, inject: func(_ *cluster, m *machine, _ *rand.Rand) (func() error, error) {
			return func() error { return m.setFrozen(false) }, m.setFrozen(true)
		}},
		signalFault("kill the agent", "pgregent", syscall.SIGKILL),
		signalFault("kill the guard", "pgregent-guard", syscall.SIGKILL),
		signalFault("kill etcd", "pgregent-etcd", syscall.SIGKILL),
		signalFault("kill PostgreSQL", "postgres", syscall.SIGKILL),
		signalFault("freeze the agent", "pgregent", syscall.SIGSTOP),
		signalFault("freeze etcd", "pgregent-etcd", syscall.SIGSTOP),
		{name: "partition", isTolerated: true, inject: func(c *cluster, m *machine, _ *rand.Rand) (func() error, error) {
			return cut(bothWays(m, others(c.members, m)...)...)
		}},
		// That proxy cannot learn of a new leader, so its clients show whether a former leader serves stale reads.
		{name: "partition with a proxy", isTolerated: true, inject: func(c *cluster, m *machine, _ *rand.Rand) (func() error, error) {
			rest := others(c.members, m)
			return cut(append(bothWays(m, rest...), bothWays(c.apps[0], rest...)...)...)
		}},
		{name: "one-way partition", inject: func(c *cluster, m *machine, rng *rand.Rand) (func() error, error) {
			var links []link
			direction := rng.IntN(2)
			for _, other := range shuffled(rng, others(c.members, m))[:1+rng.IntN(2)] {
				links = append(links, bothWays(m, other)[direction])
			}
			return cut(links...)
		}},
		{name: "slow disk", inject: slowDisk},
		{name: "hung disk", inject: func(_ *cluster, m *machine, _ *rand.Rand) (func() error, error) {
			return m.disk.resume, m.disk.hang()
		}},
		{name: "full disk", inject: func(_ *cluster, m *machine, _ *rand.Rand) (func() error, error) { return m.disk.fill() }},
		repositoryFault("unreachable repository", denyAccess, nil),
		repositoryFault("full repository", (*disk).fill, nil),
		repositoryFault("emptied repository", emptyRepository, createRepositoryAgain),
	}
}

func signalFault(name, process string, signal syscall.Signal) fault {
	return fault{name: name, isTolerated: true, inject: func(_ *cluster, m *machine, _ *rand.Rand) (func() error, error) {
		return func() error { return m.signal(process, syscall.SIGCONT) }, m.signal(process, signal)
	}}
}

// rebootAndExpectHandover reboots a machine of a healthy cluster. A leader must hand over, and a standby must cause no failover.
func rebootAndExpectHandover(c *cluster, m *machine, _ *rand.Rand) (heal func() error, err error) {
	const switchover, failover = "switchover completed", "failover completed"
	switchovers, failovers := c.countInJournals(switchover), c.countInJournals(failover)
	if m == c.leader {
		switchovers++
	}
	if err := m.shutDown("reboot"); err != nil {
		return nil, err
	}
	return m.powerOn, retry(resumeTimeout, func() error {
		if c.countInJournals(failover) > failovers {
			return errors.New("the reboot has caused a failover")
		}
		if c.countInJournals(switchover) < switchovers {
			return errors.New("the leader has not handed over")
		}
		return nil
	})
}

// partitionAndLosePower makes a leader lose power with WAL that no standby has. After a mere partition, it would archive that WAL
// during its shutdown, and the standbys would restore it from the repository.
func partitionAndLosePower(c *cluster, m *machine, rng *rand.Rand) (heal func() error, err error) {
	reconnect, err := cut(bothWays(m, others(c.members, m)...)...)
	if err != nil {
		return nil, err
	}
	time.Sleep(between(rng, 200*time.Millisecond, 3*time.Second))
	return m.powerOn, inOrder(m.losePower, reconnect)
}

// rollBack returns a machine to a snapshot of its disk from some seconds ago.
func rollBack(_ *cluster, m *machine, rng *rand.Rand) (heal func() error, err error) {
	restore, err := m.disk.snapshot()
	if err != nil {
		return nil, err
	}
	time.Sleep(between(rng, time.Second, 8*time.Second))
	return m.powerOn, inOrder(m.losePower, restore)
}

// slowDisk lets writes through only for a moment, a few times per second.
func slowDisk(_ *cluster, m *machine, rng *rand.Rand) (heal func() error, err error) {
	stall := between(rng, 100*time.Millisecond, 800*time.Millisecond)
	stop, result := make(chan struct{}), make(chan error)
	go func() {
		var err error
		for {
			select {
			case <-stop:
				result <- err
				return
			case <-time.After(20 * time.Millisecond):
			}
			err = errors.Join(err, m.disk.hang())
			time.Sleep(stall)
			err = errors.Join(err, m.disk.resume())
		}
	}()
	return func() error {
		close(stop)
		return <-result
	}, nil
}

func bothWays(m *machine, peers ...*machine) (links []link) {
	for _, peer := range peers {
		links = append(links, link{m, peer}, link{peer, m})
	}
	return links
}

// onAll calls f for all machines concurrently.
func onAll(machines []*machine, f func(*machine) error) error {
	errs := make([]error, len(machines))
	var running sync.WaitGroup
	for i, m := range machines {
		running.Go(func() { errs[i] = f(m) })
	}
	running.Wait()
	return errors.Join(errs...)
}

// shuffled shuffles values in place, and returns them.
func shuffled[T any](rng *rand.Rand, values []T) []T {
	rng.Shuffle(len(values), func(i, j int) { values[i], values[j] = values[j], values[i] })
	return values
}
