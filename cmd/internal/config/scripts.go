package config

import (
	"strconv"
	"strings"
	"time"
)

// Scripts holds the configured callback and hook commands. post_bootstrap is in local.Config instead, because it runs
// as part of the bootstrap.
type Scripts struct {
	Callbacks              map[string]string // keyed by action, such as on_start
	CallbackTimeout        time.Duration
	PrePromote, BeforeStop Script
}

// Script is a command line and its timeout.
type Script struct {
	Command string
	Timeout time.Duration
}

// Default script timeouts. Patroni has none, so a hung script can leave its cluster without a primary or keep a server
// from stopping.
const (
	callbackTimeout      = 5 * time.Minute
	prePromoteTimeout    = time.Minute
	beforeStopTimeout    = 10 * time.Second
	postBootstrapTimeout = time.Hour
)

func buildScripts(r *reader) Scripts {
	return Scripts{
		Callbacks:       r.stringMap("postgresql.callbacks"),
		CallbackTimeout: r.seconds("pgregent.timeouts.callback", callbackTimeout),
		PrePromote: Script{r.Text("postgresql.pre_promote"),
			r.seconds("pgregent.timeouts.pre_promote", prePromoteTimeout)},
		BeforeStop: Script{r.Text("postgresql.before_stop"),
			r.seconds("pgregent.timeouts.before_stop", beforeStopTimeout)},
	}
}

// seconds reads a positive number of seconds. It returns byDefault if the setting is missing or invalid.
func (r *reader) seconds(path string, byDefault time.Duration) time.Duration {
	if r.valueAt(path) == nil {
		return byDefault
	}
	n, err := strconv.ParseInt(strings.TrimSpace(r.Text(path)), 0, 32)
	if err != nil || n < 1 {
		r.errorf("%s is %s, expected a positive number of seconds", path, r.Text(path))
		return byDefault
	}
	return time.Duration(n) * time.Second
}
