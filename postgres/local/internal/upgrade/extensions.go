package upgrade

// outdatedExtensionsSQL lists the extensions of a database that have a newer version, as outdatedExtension.
//
// An update script runs as the superuser, and finds names in the schemas of the extension and of those that it requires. A role
// that can create objects there, or that owns the extension's tables, could make the script run its code. That is ruled out for a
// trusted extension, whose scripts PostgreSQL runs as a superuser for any database owner. The scripts of pg_stat_statements, which
// changes in most releases, refer only to its own functions, by their exact signatures.
const outdatedExtensionsSQL = `SELECT json_agg(json_build_object('name', name, 'safe',
		v.trusted AND v.superuser OR name = 'pg_stat_statements' OR NOT EXISTS (
			SELECT FROM pg_roles r, pg_extension used JOIN pg_namespace n ON n.oid = used.extnamespace
			WHERE NOT r.rolsuper AND r.rolname !~ '^pg_' AND used.extname = ANY (v.requires || name)
				AND (r.oid = used.extowner OR pg_has_role(r.oid, n.nspowner, 'MEMBER') OR has_schema_privilege(r.oid, n.oid, 'CREATE'))))
		ORDER BY e.oid)
	FROM pg_available_extensions a JOIN pg_extension e ON extname = name JOIN pg_available_extension_versions v USING (name)
	WHERE installed_version <> default_version AND v.version = default_version`

type outdatedExtension struct {
	Name string
	Safe bool // Only superusers can influence what its update runs.
}
