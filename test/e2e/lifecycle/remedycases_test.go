package lifecycle

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/problem"
)

// remedyCase is a problem whose remedy is a command. Its scripts run on the leader. provoke and afterward can use $STANDBY,
// $STANDBY_DATA, the functions sql and standby_sql, which take statements, and configure, which is edit-config.
type remedyCase struct {
	code    problem.Code
	variant string // distinguishes the cases of one code
	provoke string
	// manualStep is what the remedy asks for in words before the command, such as to correct the cause.
	manualStep string
	// secondCommand follows the action in the remedy's text. $MEMBER stands for the member of the finding.
	secondCommand string
	// placeholders holds pairs of a word in the command that only the operator can choose, and its replacement.
	placeholders []string
	checkOptions []string
	afterward    string // restores what the next case needs
}

// Names with two spaces show whether a command keeps its white space.
var remedyCases = []remedyCase{
	{code: problemcode.ClusterPaused, provoke: "pgregent pause --wait"},
	{code: problemcode.FailoverManual, provoke: "configure -s failover=manual"},
	{code: problemcode.TooFewSyncStandbys, provoke: "configure -s synchronous_node_count=3", afterward: "configure -s synchronous_node_count=1"},
	{code: problemcode.DurabilityWeak, provoke: "configure -s synchronous_mode_strict=false"},
	{code: problemcode.StatementsLogged, provoke: "configure -p log_min_duration_statement=5s"},
	{code: problemcode.FsyncOff, provoke: "configure -p fsync=off"},
	{code: problemcode.FsyncOff, variant: "alter_system", provoke: `standby_sql "ALTER SYSTEM SET fsync = off" "SELECT pg_reload_conf()"`},
	{code: problemcode.FullPageWritesOff, provoke: "configure -p full_page_writes=off"},
	{code: problemcode.DefaultReadOnly, provoke: "configure -p default_transaction_read_only=on"},
	{code: problemcode.DefaultReadOnly, variant: "alter_system",
		provoke: `sql "ALTER SYSTEM SET default_transaction_read_only = on" "SELECT pg_reload_conf()"`},
	{code: problemcode.SynchronousCommitOff, provoke: `sql "ALTER SYSTEM SET synchronous_commit = off" "SELECT pg_reload_conf()"`},
	{code: problemcode.SynchronousCommitOverridden,
		provoke: `sql 'CREATE ROLE "bulk  loader"' 'ALTER ROLE "bulk  loader" SET synchronous_commit = off'`},
	{code: problemcode.CommitHoldDefeated, provoke: `sql "ALTER DATABASE shop SET log_min_messages = error"`},
	{code: problemcode.CommitHoldDefeated, variant: "alter_system",
		provoke: `sql "ALTER SYSTEM SET log_min_messages = error" "SELECT pg_reload_conf()"`},
	{code: problemcode.AlterSystemConflict, provoke: `standby_sql "ALTER SYSTEM SET max_connections = 77" "SELECT pg_reload_conf()"`},
	{code: problemcode.SettingsRejected, provoke: `standby_sql "ALTER SYSTEM SET min_wal_size = 2"; pgregent reload --force`,
		secondCommand: "pgregent reload main $MEMBER --force"},
	{code: problemcode.ConfigFileInvalid, provoke: `echo "no such line" >>$STANDBY_DATA/postgresql.conf`},
	{code: problemcode.ReplayPaused, provoke: `standby_sql "SELECT pg_wal_replay_pause()"`},
	{code: problemcode.DatabaseReadOnly, provoke: `sql "ALTER DATABASE shop SET default_transaction_read_only = on"`},
	{code: problemcode.DatabaseUnavailable, provoke: `sql "ALTER DATABASE shop ALLOW_CONNECTIONS false"`},
	{code: problemcode.DatabaseUnavailable, variant: "limit", provoke: `sql "ALTER DATABASE shop CONNECTION LIMIT 0"`},
	{code: problemcode.UnloggedTables, provoke: `PGDATABASE=shop sql 'CREATE UNLOGGED TABLE "open  carts" AS SELECT 1 AS id'`},
	{code: problemcode.LockHeld, provoke: `(echo 'BEGIN; LOCK t;'; while [ ! -e unlock ] && [ -d $PWD ]; do sleep 0.2; done) 2>&- | psql -X >/dev/null 2>&1 &
		(until psql -XAtc "SELECT count(*) FROM pg_locks WHERE relation = 't'::regclass" | grep -q 1; do [ -d $PWD ]; done; sql 'TABLE t') >/dev/null 2>&1 &`,
		afterward: "touch unlock"},
	{code: problemcode.SubscriptionAsynchronous,
		provoke: `PGDATABASE=shop sql "CREATE SUBSCRIPTION \"new  orders\" CONNECTION 'host=$PGHOST port=1' PUBLICATION p
			WITH (connect = false, synchronous_commit = local)" 'ALTER SUBSCRIPTION "new  orders" ENABLE'`,
		afterward: `PGDATABASE=shop sql 'ALTER SUBSCRIPTION "new  orders" DISABLE' 'ALTER SUBSCRIPTION "new  orders" SET (slot_name = NONE)' \
			'DROP SUBSCRIPTION "new  orders"'`},
	{code: problemcode.CollationStale, provoke: `PGDATABASE=shop sql "CREATE COLLATION german (PROVIDER = icu, LOCALE = 'de', VERSION = '1')" \
		"CREATE TABLE names (name text COLLATE german UNIQUE)"`},
	{code: problemcode.SlotRetainsWAL, checkOptions: []string{"--max-retained-wal=8"},
		provoke: `sql "SELECT pg_create_physical_replication_slot('forgotten', true)" "SELECT pg_logical_emit_message(true, '', repeat('x', 9 << 20))" \
			CHECKPOINT CHECKPOINT`},
	{code: problemcode.ProcessSuspended,
		provoke: `kill -STOP $(standby_sql "COPY (SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer') TO STDOUT")`},
	{code: problemcode.DirectoryUnwritable, provoke: "chmod 500 $STANDBY_DATA/pg_twophase"},
	{code: problemcode.PathUnwritable, provoke: "chmod 400 $STANDBY_DATA/global/pg_filenode.map"},
	{code: problemcode.PathUnwritable, variant: "missing", provoke: "rmdir $STANDBY_DATA/pg_snapshots"},
	{code: problemcode.RestartWouldFail, provoke: "rm $STANDBY_DATA/pg_xact/*"},
	{code: problemcode.RestartPending, provoke: "configure -p max_files_per_process=900"},
	{code: problemcode.NoBackups, provoke: "mkdir repository", placeholders: []string{"REPOSITORY", "$PWD/repository --no-encryption --no-wait --force"}},
	{code: problemcode.ArchivingOff, afterward: "pgregent backup run"}, // It follows from the previous case.
	{code: problemcode.BackupFailed, provoke: "chmod -R a-w repository/backup; ! pgregent backup run", manualStep: "chmod -R u+w repository"},
	{code: problemcode.RestoreTestFailed, provoke: "pgregent backup set --test-query 'SELECT false' --force; ! pgregent backup test",
		manualStep: "pgregent backup set --test-query '' --force"},
}

// remediesRunElsewhere names, as DIRECTORY.FUNCTION, the test that runs the command of a problem that needs a cluster of its own.
var remediesRunElsewhere = map[problem.Code]string{
	problemcode.NotificationFailed:    "test/e2e/notify.TestDestinations",
	problemcode.SuperuserTrusted:      "test/e2e/lifecycle.TestCheckClosesOpenAccess",
	problemcode.SuperuserExposed:      "test/e2e/lifecycle.TestCheckClosesOpenAccess",
	problemcode.SlotUndeclared:        "test/e2e/lifecycle.TestRemedyOfUndeclaredSlot",
	problemcode.DCSUnreachable:        "test/e2e/lifecycle.TestRecoverLostMajority",
	problemcode.NewBinaries:           "test/e2e/lifecycle.TestMinorReleaseGuide",
	problemcode.RollingRestartFailed:  "test/e2e.TestRollingMinorUpgrade",
	problemcode.RemotePrimaryWritable: "test/e2e.TestPrivilegedTwoSites",
	problemcode.UpgradeCutover:        "test/e2e.TestMajorUpgradeIsCanceled",
	problemcode.AgentRestartRequired:  "test/e2e.TestPortChangesWithRestart",
	problemcode.BackupKeyUnsaved:      "test/e2e/backups.TestKeysOfLastRelease",
	problemcode.TokenUnlimited:        "test/e2e/backups.TestKeysOfLastRelease",
	problemcode.RepositoryEmptied:     "test/e2e/backups.TestRepositoryFaults",
	problemcode.RepositoryTakenOver:   "test/e2e/backups.TestRestoreLostClusterToTime",
	problemcode.RepositoryReadOnly:    "test/e2e/backups.TestRestoreLostCluster",
	problemcode.RepositoryDefect:      "test/e2e/backups.TestRemedyOfStrayTimeline",
	problemcode.JobsWithheld:          "test/e2e/backups.TestRestoreDrillRunsNoJobs",
	problemcode.SlotWithheld:          "test/e2e/backups.TestRestoreInPlaceWithholdsLogicalSlots",
	problemcode.SessionRejected:       "postgres/local.TestAgentDatabaseIsRestored",
	problemcode.RewindImpossible:      "postgres/local.TestRemedyOfImpossibleRewind",
}

// Reasons why no test runs a documented command.
const (
	onlyDiagnoses  = "the command only shows more, and cannot clear the problem"
	needsJudgment  = "the operator must find the cause or choose the values, so there is no complete command"
	clearsByItself = "pgregent does what the command does before a test could run it"
)

var remediesNotRun = map[problem.Code]string{
	problemcode.ArchiveFailing:         onlyDiagnoses,
	problemcode.ArchiveStalled:         onlyDiagnoses,
	problemcode.ChecksumFailed:         onlyDiagnoses,
	problemcode.InsecureConfig:         onlyDiagnoses,
	problemcode.LocalConfigInvalid:     onlyDiagnoses,
	problemcode.PlannedOperation:       onlyDiagnoses,
	problemcode.ReplayBlocked:          onlyDiagnoses,
	problemcode.AheadOfPrimary:         needsJudgment,
	problemcode.ChecksumsDiffer:        needsJudgment,
	problemcode.ChecksumsOff:           needsJudgment,
	problemcode.DynamicConfigInvalid:   needsJudgment,
	problemcode.ForbiddenSettings:      needsJudgment,
	problemcode.HBADiffers:             needsJudgment,
	problemcode.LoginFailed:            needsJudgment,
	problemcode.NewSessionsRejected:    needsJudgment,
	problemcode.PasswordRejected:       needsJudgment,
	problemcode.RepositoryDamaged:      needsJudgment,
	problemcode.RewindFailed:           needsJudgment,
	problemcode.SettingQuestionable:    needsJudgment,
	problemcode.VerificationIncomplete: needsJudgment,
	problemcode.UpgradeBlocked:         needsJudgment,
	problemcode.NoUsableBackup:         clearsByItself,
	problemcode.RestoreUntested:        clearsByItself,
	problemcode.WALRemoved:             clearsByItself,
	problemcode.BackupOverdue:          "it takes a backup that is 20 minutes late",
	problemcode.XIDWraparound:          "it takes 500 million transactions",
	problemcode.MultiXactWraparound:    "it takes 700 million multixacts",
}

// commandPattern matches a documented remedy that is or contains a command.
var commandPattern = regexp.MustCompile("(?i)\\brun\\b|the printed (command|statement|`)|`pgregent [a-z]")

// TestEveryRemedyIsRun requires a case, another test or a reason for each code whose documented remedy is a command.
//
//make:ci
func TestEveryRemedyIsRun(t *testing.T) {
	const root = "../../../"
	files, err := filepath.Glob(root + "internal/problemcode/codes*.go")
	require.NoError(t, err)
	commands := 0
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		require.NoError(t, err)
		for node := range ast.Preorder(file) {
			row, ok := node.(*ast.ValueSpec)
			if !ok {
				continue
			}
			if _, remedy, _ := strings.Cut(row.Doc.Text(), "Remedy:"); !commandPattern.MatchString(remedy) {
				continue
			}
			commands++
			text, err := strconv.Unquote(row.Values[0].(*ast.CallExpr).Args[0].(*ast.BasicLit).Value)
			require.NoError(t, err)
			code := problem.Code(text)
			hasCase := slices.ContainsFunc(remedyCases, func(c remedyCase) bool { return c.code == code })
			assert.True(t, hasCase || remediesRunElsewhere[code] != "" || remediesNotRun[code] != "", "no test runs the remedy of %s", code)
		}
	}
	require.NotZero(t, commands)

	for code, test := range remediesRunElsewhere {
		dir, function, _ := strings.Cut(test, ".")
		files, _ := filepath.Glob(root + dir + "/*_test.go")
		assert.True(t, slices.ContainsFunc(files, func(name string) bool {
			source, _ := os.ReadFile(name)
			return strings.Contains(string(source), "\nfunc "+function+"(")
		}), "%s, which runs the remedy of %s, does not exist", test, code)
	}
}
