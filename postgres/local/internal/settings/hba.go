package settings

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pghba"
)

// checkHBALockout returns a reason if the pg_hba.conf of p would lock out the agent or a connected replica, which would notice only on
// reconnecting. When in doubt it returns "" and leaves the decision to PostgreSQL.
func (m *Manager) checkHBALockout(p configItems) string {
	hba := p[itemHBA]
	socketDirs := p.effectiveValue("unix_socket_directories")
	_, configured := p["unix_socket_directories"]
	hasSocket := pgclient.SocketDir(socketDirs) != "" || !configured
	var here []netip.Addr // the zero address stands for a Unix socket
	switch host := pgclient.LocalHost(m.cfg.ListenHosts); {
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
		return fmt.Sprintf("pg_hba.conf has no entry that allows the agent to connect as user %s from this host",
			m.client.WorkingCredentials(pgclient.Superuser).Username)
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

// restrictHBAToOwnAccounts rewrites the pg_hba.conf text hba so that it admits no application users, only the cluster's
// own accounts.
func (m *Manager) restrictHBAToOwnAccounts(hba string) string {
	own := []string{m.client.WorkingCredentials(pgclient.Superuser).Username,
		m.client.WorkingCredentials(pgclient.Rewind).Username,
		m.client.WorkingCredentials(pgclient.Replication).Username}
	return pghba.RestrictToUsers(hba, own)
}
