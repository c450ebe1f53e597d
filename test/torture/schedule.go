//go:build linux

package main

import (
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// resumeTimeout is how long writes may stop during a tolerated fault, and after the last fault.
const resumeTimeout = time.Minute

// span is a fault or an operation in the report. Its times are on the workload's clock.
type span struct {
	Name, Machine string // Machine is empty for an operation
	Began, Ended  time.Duration
}

// schedule runs rounds of faults and operations. The choices of each round depend only on the seed and on which member is the leader.
type schedule struct {
	cluster  *cluster
	workload *workload

	mu    sync.Mutex
	spans []span
}

func (s *schedule) run() error {
	o := s.cluster.options
	for round := o.firstRound; s.workload.now() < o.duration; round++ {
		log.Printf("round %d, with %s as the leader", round, s.cluster.leader)
		if err := s.runRound(rand.New(rand.NewPCG(o.seed, round))); err != nil {
			return fmt.Errorf("round %d: %w", round, err)
		}
	}
	return nil
}

// runSteps runs each operation until the power has failed at all of its steps. A major upgrade can run only once.
func (s *schedule) runSteps(i *interrupter) error {
	c, o := s.cluster, s.cluster.options
	rng := rand.New(rand.NewPCG(o.seed, 0))
	recovered := func() error { return errors.Join(s.workload.awaitWrite(resumeTimeout), c.awaitHealthy()) }
	all := o.selectedOperations()
	if o.upgradeTo != "" {
		all = append(all, operation{"major upgrade", func(c *cluster, rng *rand.Rand) ([]func() error, error) {
			if c.version == o.upgradeTo {
				return nil, nil
			}
			return upgradeMajorVersion(c, rng)
		}})
	}
	for _, op := range all {
		err := i.repeat(op.name, func() ([]func() error, error) {
			commands, err := op.plan(c, rng)
			return append(commands, recovered), err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", op.name, err)
		}
	}
	return nil
}

// runRound injects overlapping faults, in half of the rounds during an operation. It returns when the cluster has recovered.
func (s *schedule) runRound(rng *rand.Rand) error {
	c := s.cluster
	chosen := s.drawFaults(rng)
	op, hasOperation := s.drawOperation(rng)
	hasOperation = hasOperation && !chosen[0].isAlone
	operationErr := make(chan error, 1)
	if hasOperation {
		end := s.begin(op.name, "")
		commands, err := op.plan(c, rng)
		if err == nil {
			err = s.workload.awaitWrite(resumeTimeout)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", op.name, err)
		}
		go func() {
			defer end()
			operationErr <- runCommands(commands...)
		}()
	} else {
		operationErr <- nil
	}

	// Each fault has another machine, and the first is usually the leader's.
	machines := shuffled(rng, slices.Clone(c.members))
	if rng.IntN(2) == 0 {
		machines = slices.Insert(others(machines, c.leader), 0, c.leader)
	}
	errs := make([]error, len(chosen))
	var running sync.WaitGroup
	for i, f := range chosen {
		f.isTolerated = f.isTolerated && len(chosen) == 1 && !hasOperation
		own := rand.New(rand.NewPCG(rng.Uint64(), 0))
		running.Go(func() { errs[i] = s.runFault(f, machines[i], own) })
	}
	running.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if err := s.workload.awaitWrite(resumeTimeout); err != nil {
		return fmt.Errorf("after the faults: %w", err)
	}
	for _, f := range chosen {
		if f.repair == nil {
			continue
		}
		if err := f.repair(c); err != nil {
			return fmt.Errorf("after %s: %w", f.name, err)
		}
	}
	if err := <-operationErr; err != nil {
		return fmt.Errorf("%s: %w", op.name, err)
	}
	if slices.ContainsFunc(chosen, func(f fault) bool { return f.hitsRepository }) {
		return inOrder(c.awaitHealthy, c.awaitBackups)
	}
	return c.awaitHealthy()
}

func (s *schedule) drawFaults(rng *rand.Rand) []fault {
	all := slices.DeleteFunc(faults(), func(f fault) bool { return !s.cluster.options.faults.MatchString(f.name) })
	chosen := []fault{pick(rng, all)}
	isExclusive := func(f fault) bool { return f.isAlone || f.hitsAllMachines }
	if !isExclusive(chosen[0]) {
		for range rng.IntN(s.cluster.options.overlap) {
			chosen = append(chosen, pick(rng, slices.DeleteFunc(slices.Clone(all), isExclusive)))
		}
	}
	return chosen
}

func (s *schedule) drawOperation(rng *rand.Rand) (op operation, ok bool) {
	o := s.cluster.options
	if o.upgradeTo != "" && s.cluster.version != o.upgradeTo && s.workload.now() > o.duration/3 {
		return operation{"major upgrade", upgradeMajorVersion}, true
	}
	all := o.selectedOperations()
	if len(all) == 0 || rng.IntN(2) == 0 {
		return op, false
	}
	return pick(rng, all), true
}

func (s *schedule) runFault(f fault, m *machine, rng *rand.Rand) error {
	time.Sleep(between(rng, 0, 4*time.Second))
	duration := between(rng, 500*time.Millisecond, 15*time.Second)
	defer s.begin(f.name, m.name)()
	heal, err := f.inject(s.cluster, m, rng)
	if err == nil {
		time.Sleep(duration)
		if f.isTolerated {
			err = s.workload.awaitWrite(resumeTimeout)
		}
		err = errors.Join(err, heal())
	}
	if err != nil {
		return fmt.Errorf("%s on %s: %w", f.name, m, err)
	}
	return nil
}

// begin starts a span.
func (s *schedule) begin(name, machine string) (end func()) {
	began := s.workload.now()
	log.Printf("%7.1f s: begin %s %s", began.Seconds(), name, machine)
	return func() {
		ended := s.workload.now()
		log.Printf("%7.1f s: end   %s %s", ended.Seconds(), name, machine)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.spans = append(s.spans, span{name, machine, began, ended})
	}
}

// endedSpans returns a copy of the faults and operations that have ended. It locks, because an operation may outlast a failed round.
func (s *schedule) endedSpans() []span {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.spans)
}
