package local

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres"
)

// who is one of the accounts of Config.
type who int

const (
	superuser who = iota
	replication
	rewind
	accountCount
)

// String names the account as messages do.
func (w who) String() string { return [...]string{"superuser", "replication user", "rewind user"}[w] }

// Accounts are those of Config, which SetAccounts replaces.
type Accounts struct{ Superuser, Replication, Rewind Credentials }

func (c Config) accounts() Accounts { return Accounts{c.Superuser, c.Replication, c.Rewind} }

func (a Accounts) of(w who) Credentials {
	return [...]Credentials{a.Superuser, a.Replication, a.Rewind}[w]
}

// account is one user. An operator replaces a password in two steps, in the server and in the file, and either may come
// first: as long as the server does not take the new one, the one before is used.
type account struct {
	now, former Credentials // of one user; former is zero when there was none
	refusal     denial
}

// denial is that a server did not take a password.
type denial struct {
	by     string // its address; empty: nobody refused
	former bool   // it takes the one before
}

// accounts are the users, and when to make sure that the servers take their passwords. A password that was changed in
// the server alone is noticed by nobody as long as connections live, and ends the replication at the next interruption,
// perhaps weeks later.
type accounts struct {
	mu       sync.Mutex
	list     [accountCount]account
	upstream postgres.Upstream // of the last Configure; zero: none

	changes int           // how often a password was replaced, here or in the server
	stored  string        // a digest of what the server has of these roles
	askedAt time.Duration // when that was asked last
	silent  time.Duration // since when a replica has not streamed; 0: it does
	next    time.Duration // when to try them all; 0: there is no reason to
	pause   time.Duration
	trying  bool
}

// How often the server is asked whether a password was changed, and how often one is tried that was refused.
const (
	storedEvery   = 10 * time.Second
	silentLong    = 5 * time.Second
	tryPauseLeast = 2 * time.Second
	tryPauseMost  = time.Minute
	tryLimit      = 5 * time.Second
)

func (a *accounts) get(w who) account {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.list[w]
}

// version is another number after each change of a password, and never 0.
func (a *accounts) version() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return 1 + a.changes
}

// as is the account with the password that is known to work, for programs that cannot try two.
func (s *Server) as(w who) Credentials {
	a := s.accounts.get(w)
	if a.refusal.former {
		return a.former
	}
	return a.now
}

// wrongPassword reports whether the server wanted another password. It says the same of a user that it does not have.
func wrongPassword(err error) bool {
	var pgErr *pgconn.PgError
	return errors.As(err, &pgErr) && pgErr.Code == "28P01"
}

// note keeps what a server said to the present password of an account.
func (a *accounts) note(t target, c Credentials, r denial) {
	a.mu.Lock()
	defer a.mu.Unlock()
	address := fmt.Sprintf("%s port %d", t.host, t.port)
	is := &a.list[t.as]
	switch {
	case is.now != c:
	case r != (denial{}):
		r.by = address
		is.refusal = r
		if a.next == 0 {
			a.pause = tryPauseLeast
			a.next = 1 // soon
		}
	case is.refusal.by == address:
		is.refusal = denial{}
	}
}

// problems says which passwords are refused, by subject.
func (a *accounts) problems() map[string]string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var out map[string]string
	for w, is := range a.list {
		if is.refusal.by == "" {
			continue
		}
		text := fmt.Sprintf("the password of user %q (%v) in the configuration is refused by PostgreSQL at %s: ",
			is.now.Username, who(w), is.refusal.by)
		if is.refusal.former {
			text += "the one before still works and is used until ALTER ROLE sets the new one there"
		} else {
			text += "correct it in the configuration and reload, or set it there with ALTER ROLE"
		}
		if out == nil {
			out = map[string]string{}
		}
		out["password of the "+who(w).String()] = text
	}
	return out
}

// SetAccounts replaces the accounts while the server runs: connections that are open go on, the next ones are made with
// the new passwords, and so are a replica's. Where the server does not take a new password yet, the one before is used
// until it does. An account with another name that the server does not let in is refused, and nothing changes. The
// remarks say which passwords are refused.
func (s *Server) SetAccounts(ctx context.Context, next Accounts) (remarks []string, err error) {
	c := s.cfg
	c.Superuser, c.Replication, c.Rewind = next.Superuser, next.Replication, next.Rewind
	if err := checkAccounts(&c); err != nil {
		return nil, fmt.Errorf("local: %w", err)
	}
	before, changed := s.accounts.replace(c.accounts())
	if !changed {
		return nil, nil
	}
	for w, err := range s.tryAccounts(ctx) {
		var pgErr *pgconn.PgError
		if errors.As(err, &pgErr) && before[w].now.Username != c.accounts().of(w).Username {
			s.accounts.mu.Lock()
			s.accounts.list = before
			s.accounts.mu.Unlock()
			return nil, fmt.Errorf("local: PostgreSQL does not let the new %v in: %w", w, err)
		}
	}
	found := s.accounts.problems()
	for _, subject := range slices.Sorted(maps.Keys(found)) {
		remarks = append(remarks, found[subject])
	}
	return remarks, nil
}

// replace puts other accounts in force, and remembers the ones before.
func (a *accounts) replace(next Accounts) (before [accountCount]account, changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	before = a.list
	for w := range a.list {
		is := &a.list[w]
		if c := next.of(who(w)); c != is.now {
			works := is.now
			if is.refusal.former {
				works = is.former
			}
			if works.Username != c.Username { // another user is let in or not
				works = Credentials{}
			}
			*is = account{now: c, former: works}
			changed = true
		}
	}
	if changed {
		a.changes++
	}
	return before, changed
}

// places are where the accounts log in: the superuser here, the others at the upstream, or where this server will be
// one.
func (s *Server) places() [accountCount]target {
	host, port := s.localAddress(s.cfg.UseUnixSocket)
	s.accounts.mu.Lock()
	defer s.accounts.mu.Unlock()
	up := s.accounts.upstream
	if up.Host == "" {
		up.Host, up.Port = s.peerHost, s.peerPort
	}
	return [accountCount]target{
		{host: host, port: port, as: superuser}, {host: up.Host, port: up.Port, as: replication, replication: true},
		{host: up.Host, port: up.Port, as: rewind},
	}
}

// tryAccounts logs in with each account, and has a replica's receiver use what works. connect keeps what the servers
// say.
func (s *Server) tryAccounts(ctx context.Context) map[who]error {
	failed := map[who]error{}
	for _, t := range s.places() {
		s.accounts.mu.Lock()
		if is := &s.accounts.list[t.as]; is.refusal.by != fmt.Sprintf("%s port %d", t.host, t.port) {
			is.refusal = denial{} // by a server that does not matter any more
		}
		s.accounts.mu.Unlock()
		conn, err := s.connect(ctx, t)
		if err != nil {
			failed[t.as] = err
		}
		closeConn(conn)
	}
	if err := s.passReceiver(); err != nil {
		s.log.WarnContext(ctx, "the password file of the replica is not up to date", "error", err)
	}
	return failed
}

// passReceiver writes the password file of a replica's receiver, which reads it at each connection, without a reload.
func (s *Server) passReceiver() error {
	s.passes.Lock()
	defer s.passes.Unlock()
	s.accounts.mu.Lock()
	up := s.accounts.upstream // read here: whoever writes last has the newest
	s.accounts.mu.Unlock()
	if up.Host == "" {
		return nil
	}
	lines := passLines(s.as(replication), up.Port, up.Host)
	if len(lines) == 0 {
		return nil
	}
	if _, err := writeFile(s.cfg.PGPass, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		return fmt.Errorf("PGPass: %w", err)
	}
	return nil
}

// follows notes which server a replica streams from; the zero value: none.
func (a *accounts) follows(up postgres.Upstream) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.upstream = up
}

// tend tries the accounts when there is a reason to: the server has got other passwords, one was refused, or a replica
// does not stream. It does not wait for that.
func (s *Server) tend(st postgres.Status) {
	a := &s.accounts
	a.mu.Lock()
	defer a.mu.Unlock()
	if st.Answered && st.Role == postgres.RolePrimary {
		a.upstream = postgres.Upstream{}
	}
	switch {
	case !st.Answered || st.Role != postgres.RoleReplica || st.Streaming || a.upstream.Host == "":
		a.silent = 0
	case a.silent == 0:
		a.silent = st.At
	case st.At-a.silent > silentLong && a.next == 0:
		a.next = st.At
	}
	if a.next == 0 || st.At < a.next || a.trying {
		return
	}
	a.trying = true
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), tryLimit)
		defer cancel()
		defer context.AfterFunc(s.look.life, cancel)()
		s.tryAccounts(ctx)
		a.tried(s.cfg.Now())
	}()
}

// tried decides when to try again.
func (a *accounts) tried(now time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.trying = false
	if a.silent == 0 && !slices.ContainsFunc(a.list[:], func(is account) bool { return is.refusal.by != "" }) {
		a.next, a.pause = 0, 0
		return
	}
	a.pause = min(max(2*a.pause, tryPauseLeast), tryPauseMost)
	a.next = now + a.pause
}

// changedStored asks the server from time to time whether it has got another password for one of the accounts. What it
// has never leaves it.
func (l *looker) changedStored(ctx context.Context, s *Server) {
	a, now := &s.accounts, s.cfg.Now()
	a.mu.Lock()
	due := a.askedAt == 0 || now-a.askedAt >= storedEvery
	if due {
		a.askedAt = now
	}
	names := [accountCount]string{a.list[0].now.Username, a.list[1].now.Username, a.list[2].now.Username}
	a.mu.Unlock()
	if !due {
		return
	}
	digest, err := queryText(ctx, l.conn, `SELECT hashtextextended(string_agg(concat_ws(' ', rolname, rolpassword, rolcanlogin, rolvaliduntil), ',' ORDER BY rolname), 0)
		FROM pg_authid WHERE rolname IN ($1, $2, $3)`, names[:]...)
	if err != nil {
		s.log.DebugContext(ctx, "the server does not tell whether passwords have changed", "error", err)
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if digest != a.stored {
		a.pause, a.next = 0, now
		if a.stored == "" {
			a.next += storedEvery // a server that was just found has more urgent things to do
		} else {
			a.changes++
		}
		a.stored = digest
	}
}
