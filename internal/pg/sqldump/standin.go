package sqldump

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/pg/scram"
)

// sharedOwner is the key of the stand-in for inheritance trees whose tables have different owners. One role must own a whole
// tree to create it, so this stand-in has the privileges of none of them.
const sharedOwner = ""

// session is a connection of the superuser or of a stand-in.
type session struct {
	*pgconn.PgConn
	settings int // how many of the dump's settings it has applied

	// The following are set for a stand-in.
	role      string   // needs no quotes
	isMember  bool     // of the owner
	relations int      // how many tables and views it was asked to create
	grants    []string // the privileges that it has yet to receive
	grantedAt string   // the kind of entry at which that was last attempted
	// hasDeferredGrants reports that other sessions have created objects since that attempt.
	hasDeferredGrants bool
}

const (
	// isSuperuserSQL also finds a role that can become a superuser. A stand-in could do the same if it were a member.
	isSuperuserSQL = `SELECT EXISTS (SELECT FROM pg_roles WHERE rolsuper AND pg_has_role($1::name, oid, 'MEMBER'))`

	// ownedSQL finds the tables and views of a role, and keeps them from being dropped.
	ownedSQL = `SELECT FROM pg_class WHERE relowner = $1::regrole AND relkind IN ('r', 'p', 'f', 'v', 'm') FOR KEY SHARE`

	// userCallsSQL finds the functions of ordinary roles that the transaction has called, even indirectly. Such a function may have
	// changed search_path, created temporary tables that hide the catalogs, or dropped itself.
	userCallsSQL = `SET search_path = pg_catalog, pg_temp;
		SELECT format('the function %s of an ordinary role', oid::regprocedure) FROM pg_proc
		WHERE oid >= 16384 AND pg_stat_get_xact_function_calls(oid) > 0 AND pg_get_userbyid(proowner) <> session_user
			AND NOT EXISTS (SELECT FROM pg_roles r WHERE rolsuper AND pg_has_role(proowner, r.oid, 'MEMBER'))
		UNION ALL SELECT 'a function that was then dropped' WHERE pg_stat_get_xact_tuples_deleted('pg_proc'::regclass) > 0`

	// abandonedSQL finds the stand-ins of loads that no longer run. Their names have the PID of the load's first session.
	abandonedSQL = `SELECT rolname, EXISTS (SELECT FROM pg_shdepend WHERE refobjid = r.oid AND deptype = 'o'),
			(SELECT string_agg(roleid::regrole::text, ', ') FROM pg_auth_members WHERE member = r.oid) FROM pg_roles r
		WHERE rolname ~ '^pgregent_load_\d+_\d+$' AND split_part(rolname, '_', 3) NOT IN (SELECT pid::text FROM pg_stat_activity)`
)

func (l *loader) isSuperuser(ctx context.Context, role string) (bool, error) {
	if _, ok := l.superusers[role]; !ok {
		rows, err := query(ctx, l.superuser.PgConn, isSuperuserSQL, role)
		if err != nil {
			return false, err
		}
		l.superusers[role] = string(rows[0][0]) == "t"
	}
	return l.superusers[role], nil
}

// standIn returns the session of an owner's stand-in, and creates both if necessary.
func (l *loader) standIn(ctx context.Context, owner string) (_ *session, err error) {
	if s := l.standIns[owner]; s != nil {
		return s, nil
	}
	s := &session{role: fmt.Sprintf("pgregent_load_%d_%d", l.first.PID(), len(l.standIns))}
	for _, g := range l.header.Grants {
		ownsSharedTable := func(t Table) bool { return t.Owner == g.Role && l.shared[t.key()] }
		if g.Role == owner || owner == sharedOwner && slices.ContainsFunc(l.header.Tables, ownsSharedTable) {
			s.grants = append(s.grants, g.Privilege)
		}
	}
	if owner != sharedOwner && owner != "pg_database_owner" { // That role cannot have members.
		isSuperuser, err := l.isSuperuser(ctx, owner)
		if err != nil {
			return nil, err
		}
		s.isMember = !isSuperuser
	}
	password := rand.Text()
	verifier, err := scram.NewVerifier(password)
	if err != nil {
		return nil, err
	}
	create := fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD '%s'; GRANT CONNECT ON DATABASE %s TO %[1]s", s.role, verifier, quote(l.Database))
	if s.isMember {
		create += fmt.Sprintf("; GRANT %s TO %s", quote(owner), s.role)
	} else {
		create += fmt.Sprintf("; ALTER ROLE %s SET track_functions = 'all'", s.role) // for checkCalls
	}
	if err := errors.Join(l.commit(ctx), exec(ctx, l.superuser.PgConn, create)); err != nil {
		return nil, err
	}
	l.standIns[owner] = s
	if s.PgConn, err = l.Connect(ctx, l.Database, s.role, password); err != nil {
		return nil, fmt.Errorf("pg_hba must admit the temporary role %s from this machine with a password: %w", s.role, err)
	}
	// The owner's code could change the password, and the role can outlast a load that is killed.
	return s, exec(ctx, l.superuser.PgConn, "ALTER ROLE "+s.role+" NOLOGIN PASSWORD NULL")
}

// checkCalls rolls the transaction back if it has called a function of an ordinary role. The stand-in owns the tables of a superuser
// or of several roles, so that function could have changed their rows, triggers or privileges.
func (s *session) checkCalls(ctx context.Context) error {
	results, err := s.Exec(ctx, userCallsSQL).ReadAll()
	if err != nil || len(results[1].Rows) == 0 {
		return err
	}
	// The flush resets the counts of calls, which a rollback keeps.
	err = exec(ctx, s.PgConn, "ROLLBACK; SELECT pg_catalog.pg_stat_force_next_flush()")
	return errors.Join(fmt.Errorf("it calls %s, which could alter the tables of another role; if you trust that function, make a "+
		"superuser its owner, or %s", results[1].Rows[0][0], pgDumpRemedy), err)
}

// grant gives a stand-in its privileges. Those on objects that the load has yet to create are attempted again later.
func (l *loader) grant(ctx context.Context, s *session) {
	s.grants = slices.DeleteFunc(s.grants, func(privilege string) bool {
		return exec(ctx, l.superuser.PgConn, "GRANT "+privilege+" TO "+s.role) == nil
	})
}

// reassign gives the objects of the stand-ins to their owners. It goes by role and not by name, because the owner of a schema can
// replace what a name refers to.
func (l *loader) reassign(ctx context.Context) error {
	for owner, s := range l.standIns {
		if !s.isMember {
			// The owner of a schema can drop a table, and create a view that would be given to the table's owner in its place.
			rows, err := query(ctx, l.superuser.PgConn, ownedSQL, s.role)
			if err != nil {
				return err
			}
			if len(rows) != s.relations {
				return errors.New("tables were dropped or created during the load; find out who did that, and repeat the load")
			}
		}
		if owner != sharedOwner {
			if err := exec(ctx, l.superuser.PgConn, "REASSIGN OWNED BY "+s.role+" TO "+quote(owner)); err != nil {
				return err
			}
		}
	}
	// These statements go by name, so they must run in the transaction that has locked the shared tables above.
	for _, s := range l.owners {
		if err := l.run(ctx, l.superuser, s); err != nil {
			return fmt.Errorf("%s: %w", s.sql, err)
		}
	}
	return nil
}

// dropStandIn drops a stand-in with its sessions, its privileges and the objects that it still owns.
func dropStandIn(ctx context.Context, conn *pgconn.PgConn, role string) error {
	return exec(ctx, conn, fmt.Sprintf(`SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = '%s';
		DROP OWNED BY %[1]s CASCADE; DROP ROLE %[1]s`, role))
}

// dropAbandoned drops the stand-ins that killed loads have left. It keeps their tables, which may have been used since.
func (l *loader) dropAbandoned(ctx context.Context) error {
	rows, err := query(ctx, l.first, abandonedSQL)
	for _, row := range rows {
		role := string(row[0])
		if row[2] != nil {
			_ = exec(ctx, l.first, "REVOKE "+string(row[2])+" FROM "+role) // Another load may have dropped the role just now.
		}
		if string(row[1]) == "t" {
			l.OnWarning(fmt.Sprintf("an interrupted load has left objects; remove them with DROP OWNED BY %s in their database", role))
		} else {
			_ = dropStandIn(ctx, l.first, role) // This fails if it has privileges in another database.
		}
	}
	return err
}

// cleanUp drops the stand-ins, and the database of a failed load. It needs a new session if the load was canceled.
func (l *loader) cleanUp(ctx context.Context, hasFailed bool) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	_ = l.superuser.Close(ctx)
	_ = l.first.Close(ctx)
	database, dropsDatabase := l.Database, hasFailed && l.superuser.PgConn != l.first
	if dropsDatabase {
		database = defaultDatabase
	}
	conn, err := l.connectSuperuser(ctx, database)
	if err != nil {
		l.OnWarning(fmt.Sprintf("the temporary roles pgregent_load_* remain until the next load: %v", err))
		return
	}
	defer func() { _ = conn.Close(ctx) }()
	if dropsDatabase {
		err = exec(ctx, conn, "DROP DATABASE "+quote(l.Database)+" WITH (FORCE)")
	}
	for _, s := range l.standIns {
		if s.PgConn != nil {
			_ = s.Close(ctx)
		}
		err = errors.Join(err, dropStandIn(ctx, conn, s.role))
	}
	if err != nil {
		l.OnWarning(fmt.Sprintf("failed to clean up after the load: %v", err))
	}
}

func quote(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

func exec(ctx context.Context, conn *pgconn.PgConn, sql string) error {
	return conn.Exec(ctx, sql).Close()
}

// query runs exactly one statement.
func query(ctx context.Context, conn *pgconn.PgConn, sql string, args ...string) ([][][]byte, error) {
	var values [][]byte
	for _, arg := range args {
		values = append(values, []byte(arg))
	}
	result := conn.ExecParams(ctx, sql, values, nil, nil, nil).Read()
	return result.Rows, result.Err
}
