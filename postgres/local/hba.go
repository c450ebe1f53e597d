package local

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/pgregent/pgregent/postgres/local/internal/pghba"
)

// checkHBALockout returns a reason if hba would lock out the agent or a connected replica, which would notice only on
// reconnecting. When in doubt it returns "" and leaves the decision to PostgreSQL.
func (s *Server) checkHBALockout(hba string) string {
	var here []netip.Addr // the zero address stands for a Unix socket
	switch host := localHost(s.hosts); {
	case s.cfg.UseUnixSocket:
		here = []netip.Addr{{}}
	case host == "localhost":
		here = []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()}
	default:
		if a, err := netip.ParseAddr(host); err == nil {
			here = []netip.Addr{a}
		}
	}
	enters := func(from netip.Addr) bool {
		return pghba.Allows(hba, pghba.Login{User: s.credentials(superuser).Username, Database: s.cfg.Database, From: from})
	}
	if len(here) > 0 && !slices.ContainsFunc(here, enters) {
		return fmt.Sprintf("pg_hba.conf has no entry that allows the agent to connect as user %s from this host",
			s.credentials(superuser).Username)
	}
	s.mu.Lock()
	replicas := s.replicas
	s.mu.Unlock()
	for _, text := range replicas {
		a, err := netip.ParseAddr(text)
		if err == nil && !pghba.Allows(hba, pghba.Login{User: s.credentials(replication).Username, From: a}) {
			return fmt.Sprintf("pg_hba.conf has no entry that allows replication connections by user %s from the replica at %s",
				s.credentials(replication).Username, a)
		}
	}
	return ""
}

// withoutClients restricts hba to the cluster's own accounts.
func (s *Server) withoutClients(hba string) string {
	own := []string{s.credentials(superuser).Username, s.credentials(rewind).Username, s.credentials(replication).Username}
	return pghba.Restrict(hba, own)
}
