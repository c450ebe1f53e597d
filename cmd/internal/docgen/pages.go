package main

import (
	"fmt"
	"strings"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/ha/rest"
)

const generated = "<!-- Written by `go run ./cmd/internal/docgen`: change the code, not this file. -->\n\n"

// page builds a Markdown document.
type page struct{ strings.Builder }

func newPage(title string) *page {
	p := &page{}
	p.text("# %s\n\n%s", title, generated)
	return p
}

func (p *page) text(format string, args ...any) { fmt.Fprintf(&p.Builder, format, args...) }

// row writes a table row.
func (p *page) row(cells ...string) {
	for i, c := range cells {
		cells[i] = strings.ReplaceAll(c, "|", `\|`)
	}
	p.text("| %s |\n", strings.Join(cells, " | "))
}

func (p *page) table(head ...string) {
	p.row(head...)
	p.text("|%s\n", strings.Repeat("---|", len(head)))
}

func code(s string) string {
	if s == "" {
		return ""
	}
	return "`" + s + "`"
}

// settings returns the page on the local file and the dynamic configuration.
func settings() string {
	p := newPage("Settings")
	p.text("pgregent reads Patroni's configuration format. Pass a file, or a directory of files, to `pgregent run`.\n" +
		"Environment variables override the files. The column \"takes effect\" has these values:\n\n" +
		"- **reload**: on SIGHUP or `pgregent reload`.\n" +
		"- **agent**: when the agent restarts. Run `pgregent detach` and start it again; PostgreSQL keeps running.\n" +
		"- **bootstrap**: only when the cluster is created.\n" +
		"- **ignored**: a Patroni setting that is accepted but has no effect.\n" +
		"- **refused**: a Patroni setting that prevents the agent from starting.\n\n" +
		"*Extension* marks a setting that Patroni does not have. *Dynamic* marks a setting that is also valid in the dynamic\n" +
		"configuration; the local file takes precedence.\n\n" +
		"The users `superuser`, `replication` and `rewind` under `postgresql.authentication` have the same settings.\n\n")
	fromPatroni(p)
	p.text("\n## The local file\n\n")
	p.table("setting", "type", "default", "takes effect", "variable", "description")
	for _, s := range config.Settings() {
		def, what := s.Default, s.Text
		if s.Required {
			def = "required"
		}
		if s.Extension {
			what += " *Extension.*"
		}
		if s.Dynamic {
			what += " *Dynamic.*"
		}
		p.row(code(s.Path), s.Type, def, string(s.Change), code(strings.Join(s.Env, "`, `")), what)
	}
	p.text("\n## The dynamic configuration\n\n" +
		"The dynamic configuration is stored in the DCS key `config` and applies to all members. Changes take effect\n" +
		"immediately; PostgreSQL parameters that require a restart are shown as pending. A setting marked *Refused* is not\n" +
		"supported and affects safety: while it is set, a member runs only as a replica and reports the reason.\n\n")
	p.table("setting", "type", "default", "description")
	for _, s := range cluster.Settings() {
		what := s.Text
		if s.Refused {
			what = "*Refused.* " + what
		}
		p.row(code(s.Name), string(s.Type), s.Default, what)
	}
	return p.String()
}

// fromPatroni lists the settings that behave differently than in Patroni.
func fromPatroni(p *page) {
	p.text("## Coming from Patroni\n\npgregent recognizes every setting of Patroni 4.1. These behave differently:\n\n")
	p.table("Patroni's setting", "in pgregent")
	for _, d := range [][2]string{
		{"bootstrap.dcs", "The defaults give a faster failover than Patroni's: `ttl` 8, `loop_wait` 2, `retry_timeout` 3, and `failsafe_mode` on."},
		{"ttl", "The minimum is 3; Patroni's is 20."},
		{"failsafe_mode", "During a DCS outage the leader needs a majority of the members; Patroni needs all of them."},
		{"watchdog", "Optional: the guard stops PostgreSQL at the lease deadline, and the device is an additional fencing mechanism."},
		{"log", "Only `type`, `level` and `dir` are supported."},
	} {
		p.row(code(d[0]), d[1])
	}
	for _, s := range config.Settings() {
		switch s.Change {
		case config.ChangeIgnored:
			p.row(code(s.Path), "No effect. "+s.Text)
		case config.ChangeRefused:
			p.row(code(s.Path), "Refused. "+s.Text)
		}
	}
}

// reasons returns the page on decision reason codes.
func reasons() string {
	p := newPage("Reasons")
	p.text("Each turn of the loop has one reason. It is shown by `GET /patroni` below `pgregent` and `GET /decisions`, and in the log when it changes.\nTools may match on it.\n\n")
	p.table("reason", "what it rests on, and what happens")
	for _, e := range policy.Explain() {
		p.row(code(string(e.Reason)), e.Text)
	}
	return p.String()
}

// metrics returns the page on the metrics exported by GET /metrics and the ha/metrics collector.
func metrics() string {
	p := newPage("Metrics")
	p.text("`GET /metrics`, in Prometheus' text format. Each has the labels `scope` and `name`. Those that begin with `patroni_` are Patroni's, by name and\ntype. " +
		"A counter begins at 0 when the agent does; one with labels of its own, and a histogram, appears once there is something to count.\n" +
		"A Go program that embeds a node shows the same in a registry of its own by `ha/metrics`.\n\n")
	p.table("metric", "type", "labels", "what it is")
	for _, m := range rest.Metrics() {
		help := m.Help
		if text, values, ok := strings.Cut(help, "\n# "); ok {
			help = text + " " + values + "."
		}
		p.row(code(m.Name), m.Kind, code(strings.Join(m.Labels, "`, `")), help)
	}
	return p.String()
}
