package sessionstate

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"unicode"
)

// catalogVersionSQL changes whenever the result of routinesSQL may have. OIDs below 16384 belong to PostgreSQL itself.
const catalogVersionSQL = `SELECT concat_ws(' ', count(*), sum(xmin::text::bigint), pg_client_encoding(),
	(SELECT max(oid) FROM pg_attrdef), (SELECT max(oid) FROM pg_constraint)) FROM (
	SELECT xmin FROM pg_proc WHERE oid >= 16384
	UNION ALL SELECT xmin FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid >= 16384
	UNION ALL SELECT xmin FROM pg_rewrite WHERE oid >= 16384
	UNION ALL SELECT xmin FROM pg_language
	UNION ALL SELECT xmin FROM pg_policy) versions`

// statelessLibraries matches the common extensions whose volatile functions keep nothing in a session but caches and settings.
const statelessLibraries = `/(amcheck|btree_gin|btree_gist|citext|hstore|intarray|_int|ltree|pg_buffercache|pg_cron|pg_prewarm|` +
	`pg_stat_statements|pg_trgm|pgcrypto|pgstattuple|plpgsql|postgis.*|postgres_fdw|tablefunc|timescaledb.*|unaccent|uuid-ossp|vector)$`

// routinesSQL lists the code in a database: its name, the kind of state that it may keep whatever its source says, whether it can run
// without being named, and its source. A language counts as a routine, which a DO block calls. The functions 2078 and 1599 are
// set_config and setseed.
const routinesSQL = `SELECT proname::text,
		CASE WHEN lanname = 'c' THEN 'library' WHEN lanname NOT IN ('sql', 'plpgsql', 'internal') THEN 'language' END,
		lanname <> 'c' AND EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid = p.oid
			AND (classid <> 'pg_proc'::regclass OR objid IN (SELECT aggfnoid FROM pg_aggregate))),
		concat_ws(';', prosrc, pg_get_function_sqlbody(p.oid), 'set ' || array_to_string(proconfig, ';set '))
	FROM pg_proc p JOIN pg_language l ON l.oid = prolang
	WHERE p.oid >= 16384 AND (lanname <> 'c' OR provolatile = 'v' AND '/' || probin !~ '` + statelessLibraries + `')
	UNION ALL SELECT lanname, 'language', false, '' FROM pg_language WHERE lanispl AND lanname <> 'plpgsql'
	UNION ALL SELECT '', '', true, pg_get_ruledef(oid) FROM pg_rewrite WHERE oid >= 16384 AND ev_action::text ~ ':funcid (2078|1599) '
	UNION ALL SELECT '', '', true, pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adbin::text ~ ':funcid (2078|1599) '
	UNION ALL SELECT '', '', true, pg_get_constraintdef(oid) FROM pg_constraint WHERE conbin::text ~ ':funcid (2078|1599) '
	UNION ALL SELECT '', '', true, concat_ws(';', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) FROM pg_policy`

// A catalog is what the code in a database shows about the state of its sessions. It is not modified after readCatalog.
type catalog struct {
	version  string
	settings map[string]bool
	// stateful lists the routines that may create state which cannot be moved, directly or through other routines.
	stateful []routine
}

type routine struct {
	name       nameHash
	isImplicit bool // a trigger, view, default or the like may call it
	*Evidence
}

func readCatalog(ctx context.Context, backend Backend, version string) (*catalog, error) {
	var b batch
	b.query(isolateSQL)
	b.query(routinesSQL)
	b.sync()
	results, err := b.run(ctx, backend)
	if err != nil {
		return nil, err
	}
	c := &catalog{version: version, settings: map[string]bool{}}
	var others []routine
	for _, row := range results[0].rows[1:] {
		r := routine{name: hashName(lastWord(row[0])), isImplicit: row[2] == "t", Evidence: new(Evidence)}
		r.Obstacle = map[string]Obstacle{"library": Library, "language": Language}[row[1]]
		var scanner Scanner
		scanner.Scan(r.Evidence, []byte(row[3]), true)
		if len(scanner.NameParameters) > 0 {
			r.Note(ComputedSetting)
		}
		maps.Copy(c.settings, r.settings)
		if r.Obstacle != "" {
			c.stateful = append(c.stateful, r)
		} else {
			others = append(others, r)
		}
	}
	for i := 0; i < len(c.stateful); i++ {
		callee := c.stateful[i]
		others = slices.DeleteFunc(others, func(caller routine) bool {
			if caller.calls.mayHave(callee.name) {
				caller.Note(callee.Obstacle)
				c.stateful = append(c.stateful, caller)
			}
			return caller.Obstacle != ""
		})
	}
	return c, nil
}

// lastWord returns what a Scanner records for a call of the function with the given name.
func lastWord(name string) []byte {
	text := []byte(name)
	return text[bytes.LastIndexFunc(text, func(r rune) bool { return r <= unicode.MaxASCII && !isWordByte[r] })+1:]
}

// obstacleFor returns the obstacle of a routine that a session may have run, or "".
func (c *catalog) obstacleFor(session *Evidence) Obstacle {
	for _, r := range c.stateful {
		if r.isImplicit || session.calls.mayHave(r.name) {
			return r.Obstacle
		}
	}
	return ""
}
