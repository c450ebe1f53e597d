package settings

import (
	"os/user"
	"regexp"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// agentLineComment ends the lines that withAgentAccess adds.
const agentLineComment = " # added by pgregent for its agent\n"

var agentLinePattern = regexp.MustCompile(`(?m)^.*` + agentLineComment)

// withAgentAccess returns p with the lines of pg_hba.conf and pg_ident.conf that admit the agent through the Unix socket as the
// superuser, whatever the other rules are. They grant nothing new, because the agent's operating system user owns the data
// directory. It returns p unchanged unless the accounts are managed and both files are at their default paths.
func (m *Manager) withAgentAccess(c *configureCall, p configItems) configItems {
	_, ownHBA := m.accessFileParameterAndPath(itemHBA)
	_, ownIdent := m.accessFileParameterAndPath(itemIdent)
	ownsFiles := c.paths.hba == ownHBA && c.paths.ident == ownIdent
	if !m.cfg.ManageAccounts || !ownsFiles {
		return p
	}
	self, err := user.Current()
	if err != nil { // Peer authentication needs the name too.
		return p
	}
	role := pgsql.QuoteIdent(m.client.WorkingCredentials(pgclient.Superuser).Username)
	return p.withValuesFrom(configItems{
		itemHBA:   prependAgentLine(p[itemHBA], "local all "+role+" peer map=pgregent"),
		itemIdent: prependAgentLine(p[itemIdent], "pgregent "+pgsql.QuoteIdent(self.Username)+" "+role),
	}, itemHBA, itemIdent)
}

// prependAgentLine makes line the first rule of an access file.
func prependAgentLine(content, line string) string {
	rules, isGenerated := strings.CutPrefix(withoutAgentLine(content), pgconf.GeneratedHeader)
	rules = line + agentLineComment + rules
	if isGenerated {
		return pgconf.GeneratedHeader + rules
	}
	return rules
}

// withoutAgentLine undoes prependAgentLine.
func withoutAgentLine(content string) string { return agentLinePattern.ReplaceAllString(content, "") }
