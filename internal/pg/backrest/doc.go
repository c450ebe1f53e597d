// Package backrest drives pgBackRest: it runs the program in a fixed environment, and parses its catalog, progress and errors.
// Package postgres/backup/pgbackrest uses it for the repositories that pgregent manages, and [Method] for those that a user has
// set up.
package backrest
