package agent

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/internal/syncrep"
	"github.com/pgregent/pgregent/postgres"
)

// The agent and the DCS use member names. PostgreSQL uses postgres.ApplicationName of them, which differs for a name
// that PostgreSQL would change. This file translates between the two.

// memberName returns the member that streams under an application_name, or that name if no member is known to.
func (s *store) memberName(application string) string {
	if !strings.Contains(application, "~") {
		return application
	}
	names := append(slices.Clone(s.Sync.Standbys), s.Sync.Leader)
	for _, m := range s.Members {
		names = append(names, m.Name)
	}
	for _, name := range names {
		if postgres.ApplicationName(name) == application {
			return name
		}
	}
	return application
}

// withMemberNames returns status with member names as the application names of its WAL senders.
func (s *store) withMemberNames(status postgres.Status) postgres.Status {
	status.Walsenders = slices.Clone(status.Walsenders)
	for i, w := range status.Walsenders {
		status.Walsenders[i].ApplicationName = s.memberName(w.ApplicationName)
	}
	return status
}

// syncStandbyNames formats synchronous_standby_names. See syncrep.Acks.Text for all.
func syncStandbyNames(acks syncrep.Acks, all bool) string {
	acks.Members = mapNames(acks.Members, postgres.ApplicationName)
	return acks.Text(all)
}

// parseSyncStandbyNames is the inverse of syncStandbyNames.
func (s *store) parseSyncStandbyNames(text string) (syncrep.Acks, error) {
	acks, err := syncrep.ParseAcks(text)
	acks.Members = mapNames(acks.Members, s.memberName)
	return acks, err
}

func mapNames(names syncrep.Names, f func(string) string) syncrep.Names {
	var mapped []string
	for _, name := range names {
		mapped = append(mapped, f(name))
	}
	return syncrep.Set(mapped...)
}

// caseTwin returns another member whose name differs from name only in case, or "". PostgreSQL and the sync key cannot
// tell such members apart, so either could be promoted for commits that only the other has.
func caseTwin(members []cluster.Member, name string) string {
	for _, m := range members {
		if m.Name != name && strings.EqualFold(m.Name, name) {
			return m.Name
		}
	}
	return ""
}

// whyNameNotSynchronous returns why the name of m keeps it from being a synchronous standby, or "".
func whyNameNotSynchronous(members []cluster.Member, m cluster.Member) string {
	switch twin := caseTwin(members, m.Name); {
	case twin != "":
		return "its name differs from that of " + twin + " only in case"
	case strings.Contains(m.Name, ",") || strings.TrimSpace(m.Name) != m.Name:
		return "the sync key cannot hold a name with a comma or with surrounding spaces"
	case m.Pgregent == "" && postgres.ApplicationName(m.Name) != m.Name:
		return "it runs Patroni, and PostgreSQL changes a name that is longer than 63 bytes or not printable ASCII"
	}
	return ""
}

// unusableNames describes the members that cannot be synchronous standbys because of their names, or returns "".
func (c *syncReplication) unusableNames() string {
	var all []string
	for _, m := range c.store.Members {
		if why := whyNameNotSynchronous(c.store.Members, m); why != "" && !m.Tags.NoSync() {
			all = append(all, fmt.Sprintf("member %q cannot be a synchronous standby: %s", m.Name, why))
		}
	}
	return strings.Join(all, "; ")
}
