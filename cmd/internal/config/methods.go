package config

import (
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local"
)

// copyTimeout is how long a program that gets data may move next to none.
const copyTimeout = 30 * time.Minute

// bootstrapMethod is how a new cluster is made. Patroni runs initdb when the section is missing: an empty cluster where
// a backup was meant.
func bootstrapMethod(r *reader) postgres.Method {
	m := postgres.Method{Name: r.Text("bootstrap.method")}
	if m.Name == "" || m.Name == "initdb" {
		return postgres.Method{}
	}
	m.Section = r.table("bootstrap." + m.Name)
	if m.Section["command"] == nil && m.Name != "pgbackrest" {
		r.wrong("bootstrap.method = %s is not supported: there is no section bootstrap.%[1]s with a command", m.Name)
	} else if err := local.CheckMethod(m); err != nil {
		r.wrong("bootstrap.%s: %w", m.Name, err)
	}
	return m
}

// replicaMethods are how replicas get their data.
func replicaMethods(r *reader) postgres.Methods {
	pg := r.table("postgresql")
	all := postgres.Methods{Order: cluster.ReplicaMethods(pg), Sections: cluster.MethodSections(pg)}
	for _, m := range all.Named(all.Order) {
		// the dynamic configuration may have the section
		if err := local.CheckMethod(m); err != nil && m.Section != nil {
			r.wrong("postgresql.%s: %w", m.Name, err)
		}
		for name := range m.Section {
			if m.Name == "pgbackrest" && m.Command() == "" &&
				(name == "same_cluster" || strings.HasPrefix(name, "target_")) {
				r.wrong("postgresql.pgbackrest: %s is for a new cluster, in bootstrap.pgbackrest: a replica gets all that its leader has", name)
			}
		}
	}
	return all
}

// describesMethod reports whether a mapping that the schema does not know is that of a method.
func describesMethod(tree map[string]any, path string) bool {
	r := &reader{Section: tree}
	for _, name := range cluster.ReplicaMethods(r.table("postgresql")) {
		if path == "postgresql."+name {
			return true
		}
	}
	return path == "bootstrap."+r.Text("bootstrap.method") || r.table(path)["command"] != nil
}
