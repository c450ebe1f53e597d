package local

import (
	"fmt"
	"maps"
	"regexp"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/postgres"
)

// exemption is a row of pg_db_role_setting that exempts a role or database from synchronous replication. If both fields
// are empty, it applies to all.
type exemption struct{ Role, Database string }

func (e exemption) String() string {
	var parts []string
	if e.Role != "" {
		parts = append(parts, "role "+e.Role)
	}
	if e.Database != "" {
		parts = append(parts, "database "+e.Database)
	}
	if len(parts) == 0 {
		return "all roles"
	}
	return strings.Join(parts, " in ")
}

// maxListedExemptions is the maximum number of exemptions that a message lists.
const maxListedExemptions = 5

// durabilityProblems describes, by subject, the effective settings that can lose acknowledged commits (hazards B5 and B15).
func (r statusRow) durabilityProblems() map[string]string {
	found := map[string]string{}
	if r.Fsync == "off" {
		found["fsync"] = "fsync is off: when this machine fails, the server loses commits that it has acknowledged, " +
			"or does not come back; set it to on"
	}
	if r.FullPageWrites == "off" {
		found["full_page_writes"] = "full_page_writes is off: a page that is half written when this machine fails " +
			"stays damaged, unless the file system writes whole pages; set it to on"
	}
	if all := r.Exempt; len(all) > 0 {
		var names []string
		for _, e := range all[:min(len(all), maxListedExemptions)] {
			names = append(names, e.String())
		}
		if more := len(all) - maxListedExemptions; more > 0 {
			names = append(names, fmt.Sprintf("%d more", more))
		}
		found["synchronous_commit"] = "synchronous_commit is off or local for " + strings.Join(names, ", ") +
			": these commits wait for no standby, and a failover can lose them; where that is not meant, " +
			"ALTER ROLE or DATABASE ... RESET synchronous_commit"
	}
	return found
}

// writeBlockers describes, by subject, the settings that block all writes on a primary. They may be intentional, but are
// hard to diagnose because the server looks healthy.
func writeBlockers(p configItems, senders []postgres.Walsender) map[string]string {
	found := map[string]string{}
	if value := strings.ToLower(p.setting("default_transaction_read_only")); value != "" &&
		(value == "on" || value == "1" || strings.HasPrefix("true", value) || strings.HasPrefix("yes", value)) {
		found["default_transaction_read_only"] = "default_transaction_read_only is on: clients cannot write unless " +
			"they ask for it; take it back when that is over"
	}
	names := p.setting("synchronous_standby_names")
	if names == "" {
		return found
	}
	need, have := 1, 0
	if number := syncNumber.FindStringSubmatch(names); number != nil {
		need, _ = strconv.Atoi(number[1])
	}
	for _, w := range senders {
		if w.SyncState == "sync" || w.SyncState == "quorum" {
			have++
		}
	}
	if have < need {
		found["synchronous_standby_names"] = fmt.Sprintf("every commit waits: synchronous_standby_names is %q, and "+
			"too few of these standbys stream; correct it, or leave it to synchronous_mode", names)
	}
	return found
}

// syncNumber matches the number of standbys in synchronous_standby_names. The default is one.
var syncNumber = regexp.MustCompile(`(?i)^\s*(?:first\s+|any\s+)?(\d+)\s*\(`)

// problems returns the problems with passwords, sessions and the last observed settings.
func (s *Server) problems() map[string]string {
	all := s.accounts.problems()
	s.mu.Lock()
	defer s.mu.Unlock()
	if all == nil {
		all = map[string]string{}
	}
	maps.Copy(all, s.settingProblems)
	if s.sessionProblem != "" {
		all["sessions"] = s.sessionProblem
	}
	return all
}
