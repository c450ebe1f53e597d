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
	p.text("The local file is Patroni's: `pgregent run FILE.yml`, a file or a folder of them, with the environment's variables laid over it.\n" +
		"\"Counts after\" says what makes a change of it count: **reload** (SIGHUP), **agent** (`pgregent detach`, then start it: PostgreSQL goes\non), " +
		"**new cluster** (when a cluster is created, and never again), **accepted only** (Patroni's, without effect here), **refused** (the\n" +
		"daemon does not start with it). *Ours*: Patroni does not know it. *Dynamic*: it may stand in the dynamic configuration too, where the file wins.\n\n" +
		"The accounts `superuser`, `replication` and `rewind` below `postgresql.authentication` have the same settings.\n\n")
	fromPatroni(p)
	p.text("\n## The local file\n\n")
	p.table("setting", "type", "default", "counts after", "variable", "what it is")
	for _, s := range config.Settings() {
		def, what := s.Default, s.Text
		if s.Required {
			def = "required"
		}
		if s.Extension {
			what += " *Ours.*"
		}
		if s.Dynamic {
			what += " *Dynamic.*"
		}
		p.row(code(s.Path), s.Type, def, string(s.Change), code(strings.Join(s.Env, "`, `")), what)
	}
	p.text("\n## The dynamic configuration\n\nThe key `config` in the store, the same for all members. A change counts at once; parameters of PostgreSQL that need a restart are\n" +
		"shown as pending. A key that is marked *refused* is not supported yet and changes safety: a member that sees it follows, does not lead,\nand says why.\n\n")
	p.table("setting", "type", "default", "what it is")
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
	p.text("## Coming from Patroni\n\nEvery setting of Patroni 4.1 is known here, and does what it does there, but for these:\n\n")
	p.table("Patroni's setting", "here")
	for _, d := range [][2]string{
		{"bootstrap.dcs", "What is not in it is not Patroni's default but one that replaces a lost leader sooner: `ttl` 8, `loop_wait` 2, `retry_timeout` 3, and `failsafe_mode` on."},
		{"ttl", "May be as low as 3, where Patroni needs 20."},
		{"failsafe_mode", "A majority of the members is enough for a leader without the store, where Patroni needs all."},
		{"watchdog", "Not needed for one writer: the guard ends PostgreSQL at the deadline. The device is a further means."},
		{"log", "`type`, `level` and `dir` count, the others have no effect."},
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
