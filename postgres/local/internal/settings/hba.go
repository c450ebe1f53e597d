package settings

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/localconfig"
	"github.com/pgregent/pgregent/internal/pg/pghba"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
)

// checkHBALockout returns a reason if the pg_hba.conf of p would lock out the agent or a connected replica, which would notice only on
// reconnecting. When in doubt it returns "" and leaves the decision to PostgreSQL.
func (m *Manager) checkHBALockout(p configItems) string {
	hba := p[itemHBA]
	socketDirs := p.effectiveValue("unix_socket_directories")
	_, configured := p["unix_socket_directories"]
	hasSocket := pgclient.SocketDir(socketDirs) != "" || !configured
	var here []netip.Addr // the zero address stands for a Unix socket
	switch host := localconfig.LocalHost(m.cfg.ListenHosts); {
	case m.cfg.ManageAccounts && !hasSocket:
		return "unix_socket_directories names no absolute path, but the agent connects through the Unix socket"
	case m.cfg.ManageAccounts: // withAgentAccess adds the agent's rule.
	case m.cfg.UseUnixSocket && hasSocket:
		here = []netip.Addr{{}}
	case host == "localhost":
		here = []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()}
	default:
		if a, err := netip.ParseAddr(host); err == nil {
			here = []netip.Addr{a}
		}
	}
	enters := func(from netip.Addr) bool {
		return pghba.Allows(hba, pghba.Login{User: m.client.WorkingCredentials(pgclient.Superuser).Username, Database: m.cfg.Database, From: from})
	}
	if len(here) > 0 && !slices.ContainsFunc(here, enters) {
		route := "through the Unix socket"
		if here[0].IsValid() {
			route = "from " + here[0].String()
		}
		return fmt.Sprintf("pg_hba.conf has no entry that allows the agent to connect as user %s %s",
			m.client.WorkingCredentials(pgclient.Superuser).Username, route)
	}
	replicas := m.cfg.ReplicaAddresses()
	for _, text := range replicas {
		a, err := netip.ParseAddr(text)
		if err == nil && !pghba.Allows(hba, pghba.Login{User: m.client.WorkingCredentials(pgclient.Replication).Username, From: a}) {
			return fmt.Sprintf("pg_hba.conf has no entry that allows replication connections by user %s from the replica at %s",
				m.client.WorkingCredentials(pgclient.Replication).Username, a)
		}
	}
	return ""
}

// CheckHBA implements feature.AccessChecker.
func (m *Manager) CheckHBA(lines, memberHosts []string) error {
	hba := strings.Join(lines, "\n") + "\n"
	if why := m.checkHBALockout(configItems{itemHBA: hba}); why != "" {
		return errors.New(why)
	}
	// Any member can become a replica. Its connections need not come from its published address, so that is checked only if
	// the connected replicas show that they do.
	sources := m.cfg.ReplicaAddresses()
	usesPublished := !slices.ContainsFunc(sources, func(a string) bool { return !slices.Contains(memberHosts, a) })
	if usesPublished && len(sources) > 0 {
		sources = memberHosts
	}
	logins := []pghba.Login{{User: m.client.WorkingCredentials(pgclient.Replication).Username}}
	superuser := m.client.WorkingCredentials(pgclient.Superuser).Username
	if user := m.client.WorkingCredentials(pgclient.Rewind).Username; user != "" && user != superuser {
		logins = append(logins, pghba.Login{User: user, Database: m.cfg.Database})
	}
	for _, source := range sources {
		for _, login := range logins {
			var err error
			if login.From, err = netip.ParseAddr(source); err == nil && !pghba.Allows(hba, login) {
				return fmt.Errorf("pg_hba.conf has no entry that allows user %s to connect to the database %s from the member at %s",
					login.User, cmp.Or(login.Database, "replication"), source)
			}
		}
	}
	return nil
}

// restrictHBAToOwnAccounts rewrites the pg_hba.conf text hba so that it admits no application users, only the cluster's
// own accounts.
func (m *Manager) restrictHBAToOwnAccounts(hba string) string {
	own := []string{m.client.WorkingCredentials(pgclient.Superuser).Username,
		m.client.WorkingCredentials(pgclient.Rewind).Username,
		m.client.WorkingCredentials(pgclient.Replication).Username}
	return pghba.RestrictToUsers(hba, own, pgconf.GeneratedHeader)
}
