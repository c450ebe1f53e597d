package sqldump

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// Options configures [Load].
type Options struct {
	// Connect opens a session on the primary. An empty user is a superuser. The session must have only pg_catalog in its
	// search_path, and ignore a default of the parameter role.
	Connect func(ctx context.Context, database, user, password string) (*pgconn.PgConn, error)
	// Database receives the tables, by default the one that they come from. For the dump of a database, it must be empty or
	// name that one.
	Database string
	// Suffix, if set, loads only the rows. Those of a table and its descendants go into a new table whose name has this suffix.
	Suffix string
	// AllowPartial omits what the cluster no longer admits, such as a foreign key that the rows violate, or a privilege of a role
	// that was dropped. Otherwise the load fails with [ErrPartial].
	AllowPartial bool
	// OnWarning receives what the load has omitted or left behind.
	OnWarning func(string)
}

// ErrPartial is wrapped by the error of a load that cannot restore every object of the file.
var ErrPartial = errors.New("these statements fail")

// WithRemedy adds the option of pgregent restore that would avoid an error of [Load], if there is one.
func WithRemedy(err error) error {
	refusal, _ := errors.AsType[*pgconn.PgError](err)
	switch {
	case refusal != nil && refusal.Code == "42P07": // duplicate_table
		return fmt.Errorf("%w\nTo load the rows under other names, give a new --suffix", err)
	case errors.Is(err, ErrPartial):
		return fmt.Errorf("%w\nTo load everything else, add --allow-partial", err)
	}
	return err
}

// Result describes a complete load.
type Result struct {
	Database string
	// Rows is the number of loaded rows, including those of descendants, by the qualified name of the table.
	Rows map[string]int64
}

// The kinds of entries that a stand-in does not create. None of them contains an expression that calls a user's function.
var (
	superuserKinds = []string{"SCHEMA", "EXTENSION", "PROCEDURAL LANGUAGE", "CAST", "TRANSFORM", "ACCESS METHOD", "OPERATOR CLASS",
		"OPERATOR FAMILY", "FOREIGN DATA WRAPPER", "SERVER", "USER MAPPING", "TEXT SEARCH PARSER", "TEXT SEARCH TEMPLATE", "BLOB",
		"BLOB METADATA", "BLOBS"}
	// finalKinds need the real owners, or affect the running cluster.
	finalKinds = []string{"ACL", "DEFAULT ACL", "COMMENT", "SECURITY LABEL", "PUBLICATION", "PUBLICATION TABLE",
		"PUBLICATION TABLES IN SCHEMA", "SUBSCRIPTION", "EVENT TRIGGER", "DATABASE PROPERTIES"}
	// routineKinds are created by the superuser if a superuser owns them, because they may be written in C. That excludes
	// those whose creation can run a user's code.
	routineKinds = []string{"FUNCTION", "PROCEDURE", "AGGREGATE", "TYPE", "SHELL TYPE"}
)

var (
	// optionalKinds refer to other objects, which may have changed since. See Options.AllowPartial.
	optionalKinds = []string{"FK CONSTRAINT", "STATISTICS", "PUBLICATION TABLE", "PUBLICATION TABLES IN SCHEMA", "COMMENT",
		"SEQUENCE OWNED BY", "MATERIALIZED VIEW DATA"}
	// prerequisiteKinds may exist already, because the dump of another table has them too.
	prerequisiteKinds = []string{"SCHEMA", "FUNCTION", "PROCEDURE", "TYPE", "DOMAIN", "COLLATION"}
	// tablePartKinds have names that begin with the name of their table.
	tablePartKinds = []string{"DEFAULT", "CONSTRAINT", "CHECK CONSTRAINT", "FK CONSTRAINT", "TRIGGER", "POLICY", "RULE"}
	relationKinds  = []string{"TABLE", "FOREIGN TABLE", "VIEW", "MATERIALIZED VIEW"}

	settingPattern     = regexp.MustCompile(`^(SET [a-z_]+ = |SELECT pg_catalog\.set_config\()`)
	changeOwnerPattern = regexp.MustCompile(`(?s)^ALTER .* OWNER TO (\w+|("[^"]*")+);$`)
)

const (
	defaultDatabase = "postgres"
	pgDumpRemedy    = "review the schema in a copy (pgregent restore --keep), and transfer the data from there with pg_dump"
)

type loader struct {
	Options
	header  Header
	scanner scanner
	tables  map[Name]Table
	shared  map[Name]bool

	first      *pgconn.PgConn      // the superuser's first session, which creates a database
	superuser  *session            // in the database that is loaded
	standIns   map[string]*session // by owner
	superusers map[string]bool     // caches isSuperuser
	current    *session            // has the open transaction

	batchSize int // the number of statements or relations in a transaction; 0 if there is no limit
	batched   int // the statements since the last batch

	settings []string
	schemas  map[string]string // names by OID
	existing statement         // the latest one that was skipped because its object exists
	created  map[Name]bool     // tables and sequences
	rows     map[Name]int64
	owners   []statement // for the superuser, to give the objects in Header.Shared to their owners
	final    []statement // for the superuser, in the transaction that completes the load
	late     []statement // for the stand-ins, after that transaction
	failed   []string    // describes the statements that only Options.AllowPartial would omit
	isLoaded bool        // that transaction has committed
}

// Load loads a complete file. It fails unless every table has received as many rows as the header says. A failed load leaves no
// table or database, but may leave schemas, extensions, and the functions and types of superusers. The exception is a partition
// that cannot be attached or a materialized view that cannot be refreshed, because only the real owner can try that: the rest
// then stays loaded, and the error says so.
func Load(ctx context.Context, file io.Reader, o Options) (_ Result, err error) {
	l := &loader{Options: o, scanner: scanner{r: bufio.NewReader(file)}, tables: map[Name]Table{},
		shared: map[Name]bool{}, standIns: map[string]*session{}, superusers: map[string]bool{}, created: map[Name]bool{},
		rows: map[Name]int64{}, schemas: map[string]string{}}
	if l.header, err = ReadHeader(l.scanner.r); err != nil {
		return Result{}, err
	}
	l.Database = cmp.Or(o.Database, l.header.Source, defaultDatabase)
	if name := l.header.Database; name != "" {
		if o.Suffix != "" || cmp.Or(o.Database, name) != name {
			return Result{}, fmt.Errorf("this is a dump of the database %s, which cannot be loaded under another name", name)
		}
		l.Database = defaultDatabase
	}
	for _, t := range l.header.Tables {
		l.tables[t.key()] = t
	}
	for _, name := range l.header.Shared {
		l.shared[name.key()] = true
	}
	if l.first, err = l.connectSuperuser(ctx, l.Database); err != nil {
		return Result{}, err
	}
	l.superuser = &session{PgConn: l.first}
	defer func() { l.cleanUp(ctx, err != nil && !l.isLoaded) }()
	if err := l.planBatches(ctx); err != nil {
		return Result{}, err
	}
	if err := l.dropAbandoned(ctx); err != nil {
		return Result{}, err
	}
	for {
		s, err := l.scanner.next()
		if errors.Is(err, io.EOF) {
			return l.finish(ctx)
		}
		if err != nil {
			return Result{}, err
		}
		if err := l.commitFullBatch(ctx, s); err != nil {
			return Result{}, err
		}
		if err := l.dispatch(ctx, s); err != nil {
			return Result{}, fmt.Errorf("%s %s: %w", strings.ToLower(s.kind), s.Name.Name, err)
		}
	}
}

// key returns n with line breaks replaced by spaces. pg_dump writes names that way in the "-- Name: ..." comment before each
// statement, which is how the loader finds out which object a statement belongs to.
func (n Name) key() Name { return Name{Schema: oneLine(n.Schema), Name: oneLine(n.Name)} }

// connectSuperuser opens a session in which event triggers do not fire, as far as the server allows that.
func (l *loader) connectSuperuser(ctx context.Context, database string) (*pgconn.PgConn, error) {
	conn, err := l.Connect(ctx, database, "", "")
	if err != nil {
		return nil, err
	}
	err = exec(ctx, conn, `SET session_replication_role = replica;
		SELECT set_config(name, 'off', false) FROM pg_settings WHERE name = 'event_triggers'`)
	if err != nil {
		return nil, errors.Join(err, conn.Close(ctx))
	}
	return conn, nil
}

// dispatch decides who runs a statement, and when.
func (l *loader) dispatch(ctx context.Context, s statement) error {
	table, changesOwner := l.tables[s.Name], changeOwnerPattern.MatchString(s.sql)
	switch {
	case s.sql == "BEGIN;" || s.sql == "COMMIT;":
		return nil
	case settingPattern.MatchString(s.sql):
		l.settings = append(l.settings, s.sql)
		return nil
	case l.Suffix != "" && s.kind != "TABLE DATA":
		return nil
	case l.Suffix != "":
		return l.copyUnderNewName(ctx, s)
	case s.kind == "DATABASE" && !changesOwner:
		return l.createDatabase(ctx, s)
	case s.kind == "DATABASE" || slices.Contains(finalKinds, s.kind):
		l.final = append(l.final, s)
		return nil
	case changesOwner && s.Name == l.existing.Name && s.kind == l.existing.kind:
		// Anybody may have created the object, so it must not be given to the owner in the dump. For a stand-in, the statement
		// succeeds only if the object is that owner's already.
		if err := l.runAsStandIn(ctx, s); err != nil {
			return fmt.Errorf("it exists, but %s does not own it; rename or drop it: %w", s.owner, err)
		}
		return nil
	case slices.Contains(superuserKinds, s.kind):
		return l.run(ctx, l.superuser, s)
	}
	isSuperuser, err := l.isSuperuser(ctx, s.owner)
	if err != nil {
		return err
	}
	// A partition joins a live table only when it is complete, because a failed load would drop the rows that it has received.
	attachesToLiveTable := s.kind == "TABLE ATTACH" && table.HasOutsideParent
	fillsExtension := (s.kind == "TABLE DATA" || s.kind == "SEQUENCE SET") && !l.created[s.Name]
	switch {
	case isSuperuser && (fillsExtension || slices.Contains(routineKinds, s.kind) && !s.hasUserConstant):
		return l.run(ctx, l.superuser, s)
	case changesOwner && l.isShared(s) && s.kind != "SEQUENCE": // That follows its table.
		l.owners = append(l.owners, s)
	case attachesToLiveTable && table.IsTrusted:
		l.final = append(l.final, s)
	case attachesToLiveTable, s.kind == "MATERIALIZED VIEW DATA" && !isSuperuser:
		l.late = append(l.late, s)
	case s.kind == "MATERIALIZED VIEW DATA":
		if err := l.commit(ctx); err != nil {
			return err
		}
		l.runOrSkip(ctx, s)
	case !changesOwner:
		return l.runAsStandIn(ctx, s)
	}
	return nil
}

func (l *loader) createDatabase(ctx context.Context, s statement) error {
	if err := l.applySettings(ctx, l.superuser); err != nil {
		return err
	}
	_, err := query(ctx, l.first, s.sql)
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == "42P04" {
		return fmt.Errorf("%w; move it away with ALTER DATABASE %s RENAME TO ..., and repeat the command", err, quote(l.header.Database))
	}
	if err != nil {
		return err
	}
	conn, err := l.connectSuperuser(ctx, l.header.Database)
	if err == nil {
		l.Database, l.superuser = l.header.Database, &session{PgConn: conn}
	}
	return err
}

// copyUnderNewName redirects a table's data to the table that Options.Suffix names.
func (l *loader) copyUnderNewName(ctx context.Context, s statement) error {
	const maxNameLength = 63 // PostgreSQL would truncate a longer name.
	table := l.tables[s.Name]
	root := l.tables[table.Root.key()]
	if len(root.Name.Name+l.Suffix) > maxNameLength {
		return fmt.Errorf("the name %s is too long", root.Name.Name+l.Suffix)
	}
	name := quote(root.Schema) + "." + quote(root.Name.Name+l.Suffix)
	create := statement{Name: root.key(), kind: "TABLE", owner: root.Owner, sql: "CREATE TABLE " + name + " (" + root.Columns + ")"}
	if !l.created[root.key()] {
		if err := l.runAsStandIn(ctx, create); err != nil {
			return err
		}
		if l.isShared(create) {
			l.owners = append(l.owners, statement{sql: "ALTER TABLE " + name + " OWNER TO " + quote(root.Owner)})
		}
	}
	s.sql = "COPY " + name + strings.TrimPrefix(s.sql, "COPY "+table.Quoted)
	return l.runAsStandIn(ctx, s)
}

// isShared reports whether a statement belongs to an object in Header.Shared.
func (l *loader) isShared(s statement) bool {
	if slices.Contains(tablePartKinds, s.kind) {
		for i, c := range s.Name.Name {
			if c == ' ' && l.shared[Name{Schema: s.Schema, Name: s.Name.Name[:i]}] {
				return true
			}
		}
		return false
	}
	return l.shared[s.Name]
}

func (l *loader) runAsStandIn(ctx context.Context, s statement) error {
	owner := s.owner
	if l.isShared(s) {
		owner = sharedOwner
	}
	standIn, err := l.standIn(ctx, owner)
	if err != nil {
		return err
	}
	if slices.Contains(relationKinds, s.kind) && strings.HasPrefix(s.sql, "CREATE ") {
		standIn.relations++
	}
	if s.kind == "TABLE" || s.kind == "SEQUENCE" {
		l.created[s.Name] = true
	}
	if table := l.tables[s.Name]; table.IsTrusted && s.kind == "TABLE" && strings.Contains(s.sql, "\nINHERITS (") {
		// Only the owner of the parent can create its child.
		if err := l.run(ctx, l.superuser, s); err != nil {
			return err
		}
		return exec(ctx, l.superuser.PgConn, "ALTER TABLE "+table.Quoted+" OWNER TO "+standIn.role)
	}
	if err := l.run(ctx, standIn, s); err != nil || standIn.isMember {
		return err
	}
	return standIn.checkCalls(ctx)
}

// run runs a statement in the session's transaction. Consecutive statements of one session share a transaction, so the tables of
// a single owner become visible only when they are complete.
func (l *loader) run(ctx context.Context, in *session, s statement) error {
	if err := l.begin(ctx, in, s.kind); err != nil {
		return err
	}
	if s.kind == "TABLE DATA" {
		tag, err := in.CopyFrom(ctx, &copyData{r: l.scanner.r}, s.sql)
		l.rows[s.Name] = tag.RowsAffected()
		return err
	}
	isOptional := slices.Contains(optionalKinds, s.kind) || s.kind == "TABLE ATTACH" && l.tables[s.Name].HasOutsideParent
	if !isOptional && s.kind != "ACL" && !slices.Contains(prerequisiteKinds, s.kind) {
		_, err := query(ctx, in.PgConn, s.sql)
		return err
	}
	if err := exec(ctx, in.PgConn, "SAVEPOINT entry"); err != nil {
		return err
	}
	_, err := query(ctx, in.PgConn, s.sql)
	var refusal *pgconn.PgError
	if !errors.As(err, &refusal) {
		return cmp.Or(err, exec(ctx, in.PgConn, "RELEASE entry"+l.restriction(s)))
	}
	exists := slices.Contains([]string{"42P06", "42710", "42723"}, refusal.Code)
	lacksRole := refusal.Code == "42704" && strings.HasPrefix(s.sql, "GRANT ")
	if !isOptional && !exists && !lacksRole {
		return err
	}
	if exists {
		l.existing = s
	}
	l.skip(s, refusal.Message, exists || l.AllowPartial)
	return exec(ctx, in.PgConn, "ROLLBACK TO entry; RELEASE entry")
}

// skip records a statement that has failed. The load goes on in any case, so that its error can name all of them.
func (l *loader) skip(s statement, cause string, isAllowed bool) {
	if text := cause + "\n  " + s.sql; isAllowed {
		l.OnWarning("skipped the following statement: " + text)
	} else {
		l.failed = append(l.failed, text)
	}
}

// restriction returns the REVOKE to append to a statement that creates a routine which PUBLIC may not execute, and otherwise "".
// pg_dump sets privileges last, so everybody could call the routine until the end of the load, or forever if the load fails.
func (l *loader) restriction(s statement) string {
	i := slices.IndexFunc(l.header.Restricted, func(r Routine) bool { return r.key() == s.Name })
	if i < 0 || !slices.Contains(routineKinds, s.kind) || !strings.HasPrefix(s.sql, "CREATE ") {
		return ""
	}
	return "; REVOKE ALL ON ROUTINE " + l.header.Restricted[i].Quoted + " FROM PUBLIC"
}

// checkSchemas fails if a schema was renamed during the load. The superuser's statements, which go by name, could then give away
// another role's table. In a transaction of the superuser, it also keeps the names from changing.
func (l *loader) checkSchemas(ctx context.Context) error {
	rows, err := query(ctx, l.superuser.PgConn, "SELECT oid, nspname FROM pg_namespace FOR SHARE")
	for _, row := range rows {
		oid, name := string(row[0]), string(row[1])
		if former := cmp.Or(l.schemas[oid], name); former != name {
			return fmt.Errorf("schema %q was renamed to %q during the load; find out who did that, and repeat the load", former, name)
		}
		l.schemas[oid] = name
	}
	return err
}

// begin makes sure that the session has the open transaction, and the dump's settings.
func (l *loader) begin(ctx context.Context, s *session, kind string) error {
	if l.current != s || s.hasDeferredGrants && s.grantedAt != kind {
		if err := l.commit(ctx); err != nil {
			return err
		}
		s.hasDeferredGrants = s.grantedAt == kind && len(s.grants) > 0
		if s.grantedAt != kind {
			l.grant(ctx, s)
			s.grantedAt = kind
		}
		if err := exec(ctx, s.PgConn, "BEGIN"); err != nil {
			return err
		}
		l.current = s
		if err := l.checkSchemas(ctx); err != nil {
			return err
		}
	}
	return l.applySettings(ctx, s)
}

func (l *loader) applySettings(ctx context.Context, s *session) error {
	for ; s.settings < len(l.settings); s.settings++ {
		if _, err := query(ctx, s.PgConn, l.settings[s.settings]); err != nil {
			return err
		}
	}
	return nil
}

func (l *loader) commit(ctx context.Context) error {
	s := l.current
	if l.current = nil; s == nil {
		return nil
	}
	return exec(ctx, s.PgConn, "COMMIT")
}

// finish checks the row counts, and completes the load.
func (l *loader) finish(ctx context.Context) (Result, error) {
	result := Result{Database: l.Database, Rows: map[string]int64{}}
	for name, t := range l.tables {
		if t.Rows != nil && *t.Rows != l.rows[name] {
			return Result{}, fmt.Errorf("table %s has received %d rows, but had %d in the copy", t.Quoted, l.rows[name], *t.Rows)
		}
		if l.created[t.Root.key()] {
			result.Rows[t.Root.Schema+"."+t.Root.Name+l.Suffix] += l.rows[name]
		}
	}
	if l.batchSize > 0 {
		if err := l.reassignInBatches(ctx); err != nil {
			return Result{}, err
		}
	}
	if err := l.begin(ctx, l.superuser, ""); err != nil {
		return Result{}, err
	}
	if err := l.reassign(ctx); err != nil {
		return Result{}, err
	}
	for _, s := range l.final {
		if err := l.commitFullBatch(ctx, s); err != nil {
			return Result{}, err
		}
		if err := l.run(ctx, l.superuser, s); err != nil {
			return Result{}, fmt.Errorf("%s: %w", s.sql, err)
		}
	}
	if len(l.failed) > 0 {
		return Result{}, fmt.Errorf("%w:\n%s", ErrPartial, strings.Join(l.failed, "\n"))
	}
	if err := l.commit(ctx); err != nil {
		return Result{}, err
	}
	l.isLoaded = true
	for _, s := range l.late {
		l.runOrSkip(ctx, s)
	}
	if len(l.failed) > 0 {
		return Result{}, fmt.Errorf("everything else is loaded, but these statements have failed; correct the cause, and run them "+
			"as the owner:\n%s", strings.Join(l.failed, "\n"))
	}
	return result, nil
}

// runOrSkip runs a statement as a stand-in, in a transaction of its own.
func (l *loader) runOrSkip(ctx context.Context, s statement) {
	if err := cmp.Or(l.runAsStandIn(ctx, s), l.commit(ctx)); err != nil {
		l.skip(s, err.Error(), l.AllowPartial)
	}
}
