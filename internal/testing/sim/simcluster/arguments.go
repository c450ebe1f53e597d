package simcluster

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

var (
	errUsage   = errors.New("wrong arguments; see the package documentation")
	errNoWorld = errors.New("a scenario must begin with the cluster command")
)

// arguments holds the unparsed arguments of a command. If one is missing or invalid, the methods panic with a
// commandError, which Scenario.Do recovers and returns.
type arguments struct {
	w         *World
	remaining []string
}

type commandError struct{ error }

// must returns v, or aborts the command if err is not nil.
func must[T any](v T, err error) T {
	if err != nil {
		panic(commandError{err})
	}
	return v
}

// abortUnlessValidUsage aborts the command unless ok is true.
func abortUnlessValidUsage(ok bool) {
	if !ok {
		panic(commandError{errUsage})
	}
}

func (a *arguments) hasMore() bool { return len(a.remaining) > 0 }

// next consumes the next argument.
func (a *arguments) next() string {
	abortUnlessValidUsage(a.hasMore())
	next := a.remaining[0]
	a.remaining = a.remaining[1:]
	return next
}

// nextOrEmpty consumes the next argument, or returns "" if there is none.
func (a *arguments) nextOrEmpty() string {
	if a.hasMore() {
		return a.next()
	}
	return ""
}

// takeRest consumes all remaining arguments.
func (a *arguments) takeRest() []string {
	all := a.remaining
	a.remaining = nil
	return all
}

func (a *arguments) nextDuration() time.Duration { return must(time.ParseDuration(a.next())) }

func (a *arguments) nextNode() *Node {
	name := a.next()
	n := a.w.Node(name)
	if n == nil {
		panic(commandError{fmt.Errorf("no node %q", name)})
	}
	return n
}

// restAsNodes consumes the remaining arguments as node names. It returns all nodes if there are none.
func (a *arguments) restAsNodes() []*Node {
	if !a.hasMore() {
		return a.w.nodes
	}
	var named []*Node
	for a.hasMore() {
		named = append(named, a.nextNode())
	}
	return named
}

// nextClockRate consumes the speed of a clock relative to simulated time, which must be positive.
func (a *arguments) nextClockRate() float64 {
	rate := must(strconv.ParseFloat(a.next(), 64))
	abortUnlessValidUsage(rate > 0)
	return rate
}

// addNodes adds nodes and starts them.
func (a *arguments) addNodes(isPatroni bool) {
	for a.hasMore() {
		name := a.nextNewName()
		a.w.AddNode(name, name, isPatroni).Start()
	}
}

// nextNewName consumes the name of a node that does not exist yet.
func (a *arguments) nextNewName() string {
	name := a.next()
	if a.w.Node(name) != nil {
		panic(commandError{fmt.Errorf("node %q already exists", name)})
	}
	return name
}

// restAsSettings consumes the remaining key=value arguments, typed as in a configuration file.
func (a *arguments) restAsSettings() map[string]any {
	all := map[string]any{}
	for _, s := range a.takeRest() {
		k, v, ok := strings.Cut(s, "=")
		abortUnlessValidUsage(ok)
		switch k {
		case "failsafe":
			k = "failsafe_mode"
		case "early":
			k = "early_failover"
		case "use_slots":
			all["postgresql"] = map[string]any{k: yamlValue(v), "use_pg_rewind": true}
			continue
		}
		if all[k] = yamlValue(v); k == "standby_cluster" {
			all[k] = standbyClusterSection(v)
		}
	}
	return all
}

// yamlValue converts v as a YAML parser would.
func yamlValue(v string) any {
	if b, err := strconv.ParseBool(v); err == nil && len(v) > 1 {
		return b
	}
	if i, err := strconv.Atoi(v); err == nil {
		return i
	}
	return v
}
