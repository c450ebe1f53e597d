//go:build linux

package main

import (
	"cmp"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

var (
	tools = regexp.MustCompile(`^(initdb|pg_(basebackup|verifybackup|rewind|upgrade|resetwal|ctl)|pgbackrest)$`)
	// variable matches the parts of a path that differ between members, or between runs of an operation.
	variable = regexp.MustCompile(`[[:alnum:]]*[0-9][[:alnum:]]*|[A-Z]{8,}`)
	// routine matches the events that occur periodically or at every start, and so have no place in the order of an operation's steps.
	// All events with the same match are one step.
	routine = regexp.MustCompile(`pgbackrest|snapshots|pgpass|restore-test|archive_status|\.(conf|conf\.backup|sh|history|nonces)$|` +
		`(dcs-state|wal-flushed|events|failsafe-peers|voter|settings|dynamic|slots|protected)\.json`)
)

// interrupter cuts a machine's power at each step of an operation, once.
//
// An event is a moment at which the files pass from one state to the next: a program of pgregent is about to rename a file or to sync
// a file system, or a tool of PostgreSQL or pgBackRest is about to exit. A step is an event together with the machine's
// position, so that the writes of one file differ. The recovery from a power loss has steps too.
type interrupter struct {
	cluster *cluster
	// begin starts a span in the report.
	begin func(name, machine string) (end func())
	rng   *rand.Rand // belongs to whoever has set isCutting

	mu        sync.Mutex
	previous  map[*machine]position // nil between operations
	isCovered map[string]bool
	isCutting bool
	err       error
	cutting   sync.WaitGroup
}

// position is pgregent's latest event on a machine, and the latest exit of a tool since then. The first tells apart two runs of one
// tool, such as the rehearsal of pg_upgrade and its real run.
type position struct{ action, exit string }

// maxSteps ends a run in which new steps appear forever. Since each command has a time limit, it also bounds the run's duration.
const maxSteps = 1000

const exitPrefix = "the exit of "

func (p position) followedBy(event string) position {
	if strings.HasPrefix(event, exitPrefix) {
		return position{p.action, event}
	}
	return position{action: event}
}

// newInterrupter must be called before any machine boots.
func newInterrupter(c *cluster) (*interrupter, error) {
	i := &interrupter{cluster: c, rng: rand.New(rand.NewPCG(c.options.seed, 0)), isCovered: map[string]bool{}}
	return i, interceptSystemCalls([]uint32{unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2, unix.SYS_SYNCFS, unix.SYS_EXIT_GROUP}, i.before)
}

// eventOf describes the event that a system call is, or returns "".
func eventOf(call systemCall) string {
	switch program := call.program(); {
	case call.number == unix.SYS_EXIT_GROUP && tools.MatchString(program):
		return exitPrefix + program
	case call.number == unix.SYS_EXIT_GROUP || !strings.HasPrefix(program, "pgregent"):
		return ""
	case call.number == unix.SYS_SYNCFS:
		return "the sync of the file system"
	}
	return "the rename to " + variable.ReplaceAllString(call.text(3), "*")
}

// before cuts the power if a system call is a new step, and turns the machine on again.
func (i *interrupter) before(call systemCall) {
	event := eventOf(call)
	if event == "" {
		return
	}
	host := call.hostName()
	index := slices.IndexFunc(i.cluster.members, func(m *machine) bool { return m.name == host })
	if index < 0 || !i.claim(i.cluster.members[index], event) {
		return
	}
	defer i.cutting.Done()
	m := i.cluster.members[index]
	defer i.begin("power loss at a step", m.name)()
	err := m.losePowerKeeping(i.rng.IntN(2) == 0)
	i.mu.Lock()
	if i.previous != nil {
		i.previous[m] = position{action: "the boot"}
	}
	i.mu.Unlock()
	if err == nil {
		err = m.powerOn()
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.isCutting, i.err = false, errors.Join(i.err, err)
}

// claim records an event, and reports whether the caller must cut the power. One machine at a time is off; a step that passes
// meanwhile stays new.
func (i *interrupter) claim(m *machine, event string) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.previous == nil {
		return false
	}
	step := routine.FindString(event)
	if step == "" {
		before := i.previous[m]
		i.previous[m] = before.followedBy(event)
		event += ", after " + strings.TrimSuffix(before.action+" and "+before.exit, " and ")
		step = event
	}
	if i.isCovered[step] || i.isCutting {
		return false
	}
	if len(i.isCovered) == maxSteps {
		i.err = cmp.Or(i.err, fmt.Errorf("more than %d steps; look for a varying file name in torture.log", maxSteps))
		return false
	}
	i.isCovered[step], i.isCutting = true, true
	i.cutting.Add(1)
	log.Printf("step %d, on %s: %s", len(i.isCovered), m, event)
	return true
}

func (i *interrupter) coveredSteps() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return len(i.isCovered)
}

// repeat runs an operation under power losses, again and again, until it has no new step. It calls plan before each run, without
// power losses.
func (i *interrupter) repeat(name string, plan func() (commands []func() error, err error)) error {
	for {
		covered := i.coveredSteps()
		commands, err := plan()
		if err == nil {
			err = i.run(name, commands)
		}
		if err != nil || i.coveredSteps() == covered {
			return err
		}
	}
}

// run calls the commands in order, under power losses. The last command is called once more afterwards, so it should be a check.
func (i *interrupter) run(name string, commands []func() error) (err error) {
	defer i.begin(name, "")()
	i.mu.Lock()
	i.previous = map[*machine]position{}
	for _, m := range i.cluster.members {
		i.previous[m] = position{action: "the start of the " + name}
	}
	i.mu.Unlock()

	for next := 0; next < len(commands) && err == nil; {
		covered := i.coveredSteps()
		if err = runCommands(commands[next]); err == nil {
			next++
		} else if i.coveredSteps() > covered {
			err = nil // A command's time limit counts from the last power loss.
		}
	}

	i.mu.Lock()
	i.previous = nil
	i.mu.Unlock()
	i.cutting.Wait()
	if err = cmp.Or(i.err, err); err != nil {
		return err
	}
	return runCommands(commands[len(commands)-1])
}
