package config

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres/local"
)

// Fence is what the file says about the fence: our own section `fence`, which is a mode or a mapping, and Patroni's
// section `watchdog` (reference section 4.2).
type Fence struct {
	// Required refuses to run as primary without a bound.
	Required bool
	Options  fence.Options
}

// awaitAgent is how long a killed agent has to come back. A supervisor starts it again within a part of that.
const awaitAgent = time.Second

// buildFence reads both sections. Values outside of what is listed are errors: a misspelt mode must not weaken a fence.
func buildFence(r *reader) Fence {
	choice := func(path, fallback string, allowed ...string) string {
		v := word(r.at(path))
		if v == "" || slices.Contains(allowed, v) {
			return cmp.Or(v, fallback)
		}
		r.wrong("%s is %q, expected one of %s", path, v, strings.Join(allowed, ", "))
		return fallback
	}
	f := Fence{Options: fence.Options{AwaitAgent: awaitAgent}}
	if section, ok := r.at("fence").(map[string]any); ok {
		for _, key := range slices.Sorted(maps.Keys(section)) {
			if _, known := schema()["fence."+key]; !known {
				r.wrong("fence.%s is not a known setting; known are mode, cgroup, admission, pid_namespace, await_agent", key)
			}
		}
		f.Required = choice("fence.mode", "automatic", "automatic", "required") == "required"
		f.Options.Cgroup = choice("fence.cgroup", "automatic", "automatic", "off") == "automatic"
		if choice("fence.admission", "off", "automatic", "off") == "automatic" {
			f.Options.AdmissionPort = local.Port(r.Text("postgresql.listen"))
		}
		f.Options.PIDNamespace = r.Bool("fence.pid_namespace")
		if r.Text("fence.await_agent") == "0" {
			f.Options.AwaitAgent = 0
		} else {
			f.Options.AwaitAgent = r.seconds("fence.await_agent", awaitAgent)
		}
	} else {
		f.Required = choice("fence", "automatic", "automatic", "required") == "required"
		f.Options.Cgroup = true
	}
	f.Options.Watchdog = watchdog(r)
	return f
}

// watchdog is Patroni's section, with its aliases.
func watchdog(r *reader) fence.Watchdog {
	w := fence.Watchdog{Device: r.Text("watchdog.device"), Margin: 5 * time.Second}
	switch m := word(r.at("watchdog.mode")); m {
	case "", "automatic", "auto":
		w.Mode = fence.WatchdogAutomatic
	case "off", "disable", "disabled":
		w.Mode = fence.WatchdogOff
	case "required", "require":
		w.Mode = fence.WatchdogRequired
	default:
		r.wrong("watchdog.mode is %q, expected one of off, automatic, required", m)
	}
	if r.at("watchdog.safety_margin") != nil {
		n, err := strconv.Atoi(r.Text("watchdog.safety_margin"))
		if err != nil || n < -1 {
			r.wrong("watchdog.safety_margin is %v, expected seconds, or -1 for half of the ttl",
				r.at("watchdog.safety_margin"))
		}
		w.Margin = time.Duration(n) * time.Second
	}
	switch d := word(r.at("watchdog.driver")); d {
	case "", "default":
	case "testing":
		w.Testing = true
	default:
		r.wrong("watchdog.driver is %q, expected default or testing", d)
	}
	return w
}

// word is a value in lower case; YAML reads an unquoted off as false and on as true.
func word(v any) string { return strings.ToLower(scalar(v)) }
