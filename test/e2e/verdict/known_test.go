package verdict

// knownFailures holds the conditions whose verdict is wrong, and how. The test fails if one has another outcome.
var knownFailures = map[string]error{
	// The transaction locks a table of the application, and check does not mention it.
	"orphaned-prepared-transaction": errNoCommit,
	// The standby appends to its current WAL segment, but cannot create the files of a new timeline.
	"wal-directory-unwritable": errNotSurvived,
	// A failover empties unlogged tables, and check does not mention them.
	"table-left-unlogged": errNotSurvived,
	// The findings blame the password, which is correct, instead of VALID UNTIL.
	"superuser-expired": errNotNamed,
}
