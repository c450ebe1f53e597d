package config

import (
	"strconv"
	"strings"
	"time"
)

// Scripts are the command lines of the file that are run beside PostgreSQL. post_bootstrap is in local.Config, because
// it runs inside of the bootstrap.
type Scripts struct {
	Callbacks              map[string]string // by action, such as on_start
	CallbackTimeout        time.Duration
	PrePromote, BeforeStop Script
}

// Script is a command line, and how long it may take.
type Script struct {
	Line  string
	Limit time.Duration
}

// Time-outs of scripts when the file sets none. Patroni has none at all: a script that hangs there keeps the cluster
// without a primary, or keeps a server from being stopped.
const (
	callbackTimeout      = 5 * time.Minute
	prePromoteTimeout    = time.Minute
	beforeStopTimeout    = 10 * time.Second
	postBootstrapTimeout = time.Hour
)

func buildScripts(r *reader) Scripts {
	return Scripts{
		Callbacks:       r.texts("postgresql.callbacks"),
		CallbackTimeout: r.seconds("pgregent.timeouts.callback", callbackTimeout),
		PrePromote: Script{r.Text("postgresql.pre_promote"),
			r.seconds("pgregent.timeouts.pre_promote", prePromoteTimeout)},
		BeforeStop: Script{r.Text("postgresql.before_stop"),
			r.seconds("pgregent.timeouts.before_stop", beforeStopTimeout)},
	}
}

// seconds is a number of seconds greater than 0.
func (r *reader) seconds(path string, byDefault time.Duration) time.Duration {
	if r.at(path) == nil {
		return byDefault
	}
	n, err := strconv.ParseInt(strings.TrimSpace(r.Text(path)), 0, 32)
	if err != nil || n < 1 {
		r.wrong("%s is %s, expected a number of seconds from 1 on", path, r.Text(path))
		return byDefault
	}
	return time.Duration(n) * time.Second
}
