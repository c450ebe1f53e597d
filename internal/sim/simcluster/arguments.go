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
	w    *World
	left []string
}

type commandError struct{ error }

// must returns v, or aborts the command if err is not nil.
func must[T any](v T, err error) T {
	if err != nil {
		panic(commandError{err})
	}
	return v
}

// want aborts the command unless ok is true.
func want(ok bool) {
	if !ok {
		panic(commandError{errUsage})
	}
}

func (a *arguments) more() bool { return len(a.left) > 0 }

// next consumes the next argument.
func (a *arguments) next() string {
	want(a.more())
	next := a.left[0]
	a.left = a.left[1:]
	return next
}

// last consumes the next argument, or returns "" if there is none.
func (a *arguments) last() string {
	if a.more() {
		return a.next()
	}
	return ""
}

// all consumes all remaining arguments.
func (a *arguments) all() []string {
	all := a.left
	a.left = nil
	return all
}

func (a *arguments) span() time.Duration { return must(time.ParseDuration(a.next())) }

func (a *arguments) node() *Node {
	name := a.next()
	n := a.w.Node(name)
	if n == nil {
		panic(commandError{fmt.Errorf("no node %q", name)})
	}
	return n
}

// nodes consumes the remaining arguments as node names. It returns all nodes if there are none.
func (a *arguments) nodes() []*Node {
	if !a.more() {
		return a.w.nodes
	}
	var named []*Node
	for a.more() {
		named = append(named, a.node())
	}
	return named
}

// rate consumes a clock rate.
func (a *arguments) rate() float64 {
	rate := must(strconv.ParseFloat(a.next(), 64))
	want(rate > 0)
	return rate
}

// add adds nodes and starts them.
func (a *arguments) add(isPatroni bool) {
	for a.more() {
		name := a.newName()
		a.w.AddNode(name, name, isPatroni).Start()
	}
}

// newName consumes the name of a node that does not exist yet.
func (a *arguments) newName() string {
	name := a.next()
	if a.w.Node(name) != nil {
		panic(commandError{fmt.Errorf("node %q already exists", name)})
	}
	return name
}

// settings consumes the remaining key=value arguments, typed as in a configuration file.
func (a *arguments) settings() map[string]any {
	all := map[string]any{}
	for _, s := range a.all() {
		k, v, ok := strings.Cut(s, "=")
		want(ok)
		switch k {
		case "failsafe":
			k = "failsafe_mode"
		case "early":
			k = "early_failover"
		}
		if all[k] = yamlValue(v); k == "standby_cluster" {
			all[k] = follows(v)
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
