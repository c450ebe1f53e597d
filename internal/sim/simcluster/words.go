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
	errNoWorld = errors.New("the story must begin with the command cluster")
)

// words are the arguments of a command, which takes one after the other. One that is missing or wrong ends the command:
// the methods panic with a mistake, which Story.Do returns.
type words struct {
	w    *World
	left []string
}

type mistake struct{ error }

// must returns v, unless there is an error.
func must[T any](v T, err error) T {
	if err != nil {
		panic(mistake{err})
	}
	return v
}

// want ends the command unless ok.
func want(ok bool) {
	if !ok {
		panic(mistake{errUsage})
	}
}

func (a *words) more() bool { return len(a.left) > 0 }

// next is the next one.
func (a *words) next() string {
	want(a.more())
	next := a.left[0]
	a.left = a.left[1:]
	return next
}

// last is the next one; empty when there is none.
func (a *words) last() string {
	if a.more() {
		return a.next()
	}
	return ""
}

// all takes all that are left.
func (a *words) all() []string {
	all := a.left
	a.left = nil
	return all
}

func (a *words) span() time.Duration { return must(time.ParseDuration(a.next())) }

func (a *words) node() *Node {
	name := a.next()
	n := a.w.Node(name)
	if n == nil {
		panic(mistake{fmt.Errorf("no node %q", name)})
	}
	return n
}

// nodes are all that are left; every node when none is named.
func (a *words) nodes() []*Node {
	if !a.more() {
		return a.w.nodes
	}
	var named []*Node
	for a.more() {
		named = append(named, a.node())
	}
	return named
}

// rate is how fast a clock runs.
func (a *words) rate() float64 {
	rate := must(strconv.ParseFloat(a.next(), 64))
	want(rate > 0)
	return rate
}

// add adds nodes and starts them.
func (a *words) add(isPatroni bool) {
	for a.more() {
		name := a.newName()
		a.w.AddNode(name, name, isPatroni).Start()
	}
}

// newName is the name of a node that is to be added.
func (a *words) newName() string {
	name := a.next()
	if a.w.Node(name) != nil {
		panic(mistake{fmt.Errorf("there is a node %q already", name)})
	}
	return name
}

// settings are all that are left, key=value each, as a configuration file would hold them.
func (a *words) settings() map[string]any {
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

// yamlValue is how a configuration file would read v.
func yamlValue(v string) any {
	if b, err := strconv.ParseBool(v); err == nil && len(v) > 1 {
		return b
	}
	if i, err := strconv.Atoi(v); err == nil {
		return i
	}
	return v
}
