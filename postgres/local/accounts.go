package local

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/problem"
)

// accountKind identifies one of the accounts in Config.
type accountKind int

const (
	superuser accountKind = iota
	replication
	rewind
	accountCount
)

// String returns the account's name for use in messages.
func (w accountKind) String() string {
	return [...]string{"superuser", "replication user", "rewind user"}[w]
}

// Accounts holds the credentials from Config that SetAccounts can replace.
type Accounts struct{ Superuser, Replication, Rewind Credentials }

func (c Config) accounts() Accounts { return Accounts{c.Superuser, c.Replication, c.Rewind} }

func (a Accounts) of(w accountKind) Credentials {
	return [...]Credentials{a.Superuser, a.Replication, a.Rewind}[w]
}

// account holds one user's credentials. A password is rotated in two steps, on the server and in the configuration, in
// either order. The previous password is used until the server accepts the new one.
type account struct {
	current, previous Credentials // former is zero if there is no previous password
	rejection         rejection
}

// rejection records that a server rejected the current password.
type rejection struct {
	address       string // the server's address; empty: not rejected
	previousWorks bool   // the server accepts the previous password
}

// accounts holds the credentials and schedules their verification. A password that was changed only on the server goes
// unnoticed while connections stay open, and breaks replication at the next reconnect, perhaps weeks later.
type accounts struct {
	mu       sync.Mutex
	list     [accountCount]account
	upstream postgres.Upstream // from the last Configure; zero: none

	changes         int           // number of password changes, in the configuration or on the server
	serverDigest    string        // digest of these roles in pg_authid
	digestCheckedAt time.Duration // when the digest was last queried
	disconnectedAt  time.Duration // when the replica stopped streaming; 0: it is streaming
	nextCheck       time.Duration // time of the next verification; 0: none scheduled
	backoff         time.Duration
	checking        bool
}

// Timing of password change detection and of login verification.
const (
	passwordPollInterval = 10 * time.Second
	disconnectedGrace    = 5 * time.Second
	minLoginBackoff      = 2 * time.Second
	maxLoginBackoff      = time.Minute
	loginCheckTimeout    = 5 * time.Second
)

func (a *accounts) get(w accountKind) account {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.list[w]
}

// version returns a nonzero number that changes with every password change.
func (a *accounts) version() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return 1 + a.changes
}

// credentials returns the account with the password that is known to work, for programs that cannot try two.
func (s *Server) credentials(w accountKind) Credentials {
	a := s.accounts.get(w)
	if a.rejection.previousWorks {
		return a.previous
	}
	return a.current
}

// isWrongPassword reports whether err is a password authentication failure. An unknown user causes the same error.
func isWrongPassword(err error) bool {
	var pgErr *pgconn.PgError
	return errors.As(err, &pgErr) && pgErr.Code == "28P01"
}

// recordLogin records whether a server accepted the current password of an account.
func (a *accounts) recordLogin(t target, c Credentials, r rejection) {
	a.mu.Lock()
	defer a.mu.Unlock()
	address := fmt.Sprintf("%s port %d", t.host, t.port)
	is := &a.list[t.account]
	switch {
	case is.current != c:
	case r != (rejection{}):
		r.address = address
		is.rejection = r
		if a.nextCheck == 0 {
			a.backoff = minLoginBackoff
			a.nextCheck = 1 // as soon as possible
		}
	case is.rejection.address == address:
		is.rejection = rejection{}
	}
}

// problems describes the rejected passwords.
func (a *accounts) problems() []problem.Problem {
	a.mu.Lock()
	defer a.mu.Unlock()
	var out []problem.Problem
	for w, is := range a.list {
		if is.rejection.address == "" {
			continue
		}
		p := problem.Problem{
			Code:    problem.PasswordRejected,
			Subject: accountKind(w).String(),
			Cause: fmt.Sprintf("the configured password of user %q (%v) is rejected by PostgreSQL at %s",
				is.current.Username, accountKind(w), is.rejection.address),
			Remedy: "correct it in the configuration and reload, or set it on that server with ALTER ROLE",
		}
		if is.rejection.previousWorks {
			p.Remedy = "the previous password is used until you set the new one on that server with ALTER ROLE"
		}
		out = append(out, p)
	}
	return out
}

// SetAccounts replaces the credentials at run time. Open connections are unaffected; new ones, including the WAL
// receiver's, use the new passwords. Until a server accepts a new password, the previous one is used, and remarks
// contains a warning. If the server rejects a changed user name, SetAccounts returns an error and changes nothing.
func (s *Server) SetAccounts(ctx context.Context, next Accounts) (warnings []string, err error) {
	c := s.cfg
	c.Superuser, c.Replication, c.Rewind = next.Superuser, next.Replication, next.Rewind
	if err := checkAccounts(&c); err != nil {
		return nil, fmt.Errorf("local: %w", err)
	}
	before, changed := s.accounts.replace(c.accounts())
	if !changed {
		return nil, nil
	}
	for w, err := range s.verifyLogins(ctx) {
		var pgErr *pgconn.PgError
		if errors.As(err, &pgErr) && before[w].current.Username != c.accounts().of(w).Username {
			s.accounts.mu.Lock()
			s.accounts.list = before
			s.accounts.mu.Unlock()
			return nil, fmt.Errorf("local: cannot log in as the new %v: %w", w, err)
		}
	}
	return append(warnings, problem.Texts(s.accounts.problems())...), nil
}

// replace installs new credentials and remembers the previous ones.
func (a *accounts) replace(next Accounts) (before [accountCount]account, changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	before = a.list
	for w := range a.list {
		is := &a.list[w]
		if c := next.of(accountKind(w)); c != is.current {
			works := is.current
			if is.rejection.previousWorks {
				works = is.previous
			}
			if works.Username != c.Username { // there is no fallback to a different user
				works = Credentials{}
			}
			*is = account{current: c, previous: works}
			changed = true
		}
	}
	if changed {
		a.changes++
	}
	return before, changed
}

// loginTargets returns where each account logs in: the superuser locally, the others at the upstream or, without one, at this
// server's advertised address.
func (s *Server) loginTargets() [accountCount]target {
	host, port := s.localAddress(s.cfg.UseUnixSocket)
	s.accounts.mu.Lock()
	defer s.accounts.mu.Unlock()
	up := s.accounts.upstream
	if up.Host == "" {
		up.Host, up.Port = s.peerHost, s.peerPort
	}
	return [accountCount]target{
		{host: host, port: port, account: superuser}, {host: up.Host, port: up.Port, account: replication, replication: true},
		{host: up.Host, port: up.Port, account: rewind},
	}
}

// verifyLogins logs in with each account and gives the WAL receiver the password that works. connect records the
// results.
func (s *Server) verifyLogins(ctx context.Context) map[accountKind]error {
	failed := map[accountKind]error{}
	for _, t := range s.loginTargets() {
		s.accounts.mu.Lock()
		if is := &s.accounts.list[t.account]; is.rejection.address != fmt.Sprintf("%s port %d", t.host, t.port) {
			is.rejection = rejection{} // that server is no longer relevant
		}
		s.accounts.mu.Unlock()
		conn, err := s.connect(ctx, t)
		if err != nil {
			failed[t.account] = err
		}
		pgsql.Close(conn)
	}
	if err := s.writeReceiverPassFile(); err != nil {
		s.log.WarnContext(ctx, "failed to update the password file of the WAL receiver", "error", err)
	}
	return failed
}

// writeReceiverPassFile writes the WAL receiver's password file. The receiver reads it on each connection, without a reload.
func (s *Server) writeReceiverPassFile() error {
	s.passFileMu.Lock()
	defer s.passFileMu.Unlock()
	s.accounts.mu.Lock()
	up := s.accounts.upstream // read under the file lock, so that the last writer has the newest value
	s.accounts.mu.Unlock()
	if up.Host == "" {
		return nil
	}
	lines := passLines(s.credentials(replication), up.Port, up.Host)
	if len(lines) == 0 {
		return nil
	}
	if _, err := fsutil.WriteFile(s.cfg.PGPass, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		return fmt.Errorf("write password file: %w", err)
	}
	return nil
}

// setUpstream records the replica's upstream. The zero value means none.
func (a *accounts) setUpstream(up postgres.Upstream) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.upstream = up
}

// maybeVerifyLogins verifies the accounts in the background if a password has changed on the server, one was rejected, or the
// replica is not streaming.
func (s *Server) maybeVerifyLogins(st postgres.Status) {
	a := &s.accounts
	a.mu.Lock()
	defer a.mu.Unlock()
	if st.Responding && st.Role == postgres.RolePrimary {
		a.upstream = postgres.Upstream{}
	}
	switch {
	case !st.Responding || st.Role != postgres.RoleReplica || st.Streaming || a.upstream.Host == "":
		a.disconnectedAt = 0
	case a.disconnectedAt == 0:
		a.disconnectedAt = st.At
	case st.At-a.disconnectedAt > disconnectedGrace && a.nextCheck == 0:
		a.nextCheck = st.At
	}
	if a.nextCheck == 0 || st.At < a.nextCheck || a.checking {
		return
	}
	a.checking = true
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), loginCheckTimeout)
		defer cancel()
		defer context.AfterFunc(s.observer.closed, cancel)()
		s.verifyLogins(ctx)
		a.scheduleCheck(s.cfg.Now())
	}()
}

// scheduleCheck schedules the next verification.
func (a *accounts) scheduleCheck(now time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.checking = false
	if a.disconnectedAt == 0 && !slices.ContainsFunc(a.list[:], func(is account) bool { return is.rejection.address != "" }) {
		a.nextCheck, a.backoff = 0, 0
		return
	}
	a.backoff = min(max(2*a.backoff, minLoginBackoff), maxLoginBackoff)
	a.nextCheck = now + a.backoff
}

// pollPasswordChanges periodically checks whether an account's password has changed on the server. Only a digest leaves the
// server.
func (l *sqlObserver) pollPasswordChanges(ctx context.Context, s *Server) {
	a, now := &s.accounts, s.cfg.Now()
	a.mu.Lock()
	due := a.digestCheckedAt == 0 || now-a.digestCheckedAt >= passwordPollInterval
	if due {
		a.digestCheckedAt = now
	}
	names := [accountCount]string{a.list[0].current.Username, a.list[1].current.Username, a.list[2].current.Username}
	a.mu.Unlock()
	if !due {
		return
	}
	digest, err := pgsql.QueryText(ctx, l.conn, `SELECT hashtextextended(string_agg(concat_ws(' ', rolname, rolpassword, rolcanlogin, rolvaliduntil), ',' ORDER BY rolname), 0)
		FROM pg_authid WHERE rolname IN ($1, $2, $3)`, names[:]...)
	if err != nil {
		s.log.DebugContext(ctx, "failed to check for password changes", "error", err)
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if digest != a.serverDigest {
		a.backoff, a.nextCheck = 0, now
		if a.serverDigest == "" {
			a.nextCheck += passwordPollInterval // do not add load to a server that may have just started
		} else {
			a.changes++
		}
		a.serverDigest = digest
	}
}
