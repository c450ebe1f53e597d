package doccheck

import (
	"go/ast"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// dangerousCommand matches the commands that discard data or can create a second primary.
var dangerousCommand = regexp.MustCompile(`pgregent (reinit|dcs recover|remove|member remove|failover --candidate)\b|` +
	`failsafe_mode=false|pg_drop_replication_slot\('|\breinitialize (this|the) (member|replica|others)`)

// evidence lists the files whose messages may advise a dangerous command, with what the code has established before it does.
var evidence = map[string]string{
	"cmd/daemon/pki.go":                             "the certificate of this witness has expired",
	"cmd/internal/ctl/dcsrecover.go":                "the operator has named the members as lost",
	"cmd/internal/embedded/server/join.go":          "another member has the name or the address",
	"cmd/internal/setup/formerpeers.go":             "a cluster connects to this machine, which has no files of a member",
	"cmd/internal/setup/join.go":                    "the member's directory is missing on its own machine",
	"internal/agent/blocked.go":                     "the member has diverged and has not been rewound",
	"internal/agent/bootstrap.go":                   "this member's bootstrap has failed",
	"internal/agent/dataproblems.go":                "a rewind has failed, or a part of the data directory is missing",
	"internal/agent/replication/blockedslots.go":    "the slot is the placeholder of a blocked slot, and has no position",
	"internal/agent/replication/syncproblems.go":    "commits are blocked, and no other member has a key",
	"internal/agent/replication/walavailability.go": "the leader has removed WAL that the replica needs",
	"internal/core/planned/upgradesupervise.go":     "the replica differs from the primary in data_checksums",
	"internal/core/policy/blocker.go":               "see the callers of forcedFailover",
	"internal/core/policy/bootstrap.go":             "the DCS has lost its keys, and no member may lead",
	"internal/core/policy/confirmation.go":          "the DCS has lost state, and no member may lead",
	"internal/core/policy/manualfailover.go":        "failsafe votes are missing",
	"internal/core/policy/manualupgrade.go":         "the data directory holds another database system",
	"internal/core/policy/restoreddata.go":          "the data directory was restored from a backup",
	"internal/core/policy/rollback.go":              "a data directory was rolled back",
	"internal/diagnose/check/availability.go":       "Patroni does not promote the best candidate, and all members respond",
	"internal/diagnose/check/differences.go":        "the replica differs from the leader in data_checksums",
	"internal/diagnose/check/member.go":             "the member has no key and does not respond, or has a certificate of another CA",
	"internal/diagnose/check/dcs.go":                "the voter does not respond, or no other machine of the embedded DCS does",
	"internal/diagnose/check/slots.go":              "the slot is inactive and belongs to no member",
	"internal/embedded/admission.go":                "another member has the name",
	"internal/embedded/embeddeddcs/rejoin.go":       "another member has the name",
	"internal/ops/dcsrecovery.go":                   "the operator has named the member as lost",
	"internal/ops/upgradewait.go":                   "failsafe votes are missing",
	"internal/security/join/server.go":              "another member has the name or the address, or the address has changed",
	"internal/service/backups/configure.go":         "the member is down",
	"postgres/local/internal/probe/login.go":        "the directory of a database is missing",
	"postgres/local/internal/probe/start.go":        "a file that recovery needs is missing",
	"postgres/local/internal/rewind/preserve.go":    "the leader lacks relation files",
	"postgres/local/internal/verify/verifier.go":    "a verification has found damage",
	"postgres/local/lockout.go":                     "the data directory is invalid",
}

// unconditional matches the messages that name a dangerous command without a condition: help texts, those that tell an operator how to
// do what they have asked for, and those about a state that nothing else repairs.
var unconditional = regexp.MustCompile(`^cmd/daemon/help.go:|^cmd/internal/ctl/\w+.go: (Restore the embedded|Prepare the stopped)|` +
	`^internal/diagnose/forecast/remedies.go:|cannot be changed from here|a witness cannot issue itself a certificate|` +
	`stop the consumer, run|no leader to reinitialize this member from|stopping PostgreSQL to reinitialize`)

// messages calls f for each string in the production code.
func messages(t *testing.T, f func(file, text string)) {
	for file, syntax := range load(t).code {
		if testCode.MatchString(file) {
			continue
		}
		ast.Inspect(syntax, func(n ast.Node) bool {
			text := literal(n)
			if text != "" {
				f(file, text)
			}
			return text == ""
		})
	}
}

// TestDangerousAdvice checks that a dangerous command is advised only where there is evidence, and only after a condition or a
// harmless alternative. A tired reader runs the first command of a message.
func TestDangerousAdvice(t *testing.T) {
	condition := regexp.MustCompile(`\b(if|unless|otherwise)\b|[,;] or\b`)
	messages(t, func(file, text string) {
		at := dangerousCommand.FindStringIndex(text)
		if at == nil || unconditional.MatchString(file+": "+text) {
			return
		}
		assert.NotEmpty(t, evidence[file], "%s advises a dangerous command; on what evidence? %q", file, text)
		assert.Regexp(t, condition, text[:at[0]], "%s: put a condition or a harmless step first: %q", file, text)
	})
}

// TestAdviceIsComplete checks that a command in a message names its member, and that the documents to which messages refer exist.
func TestAdviceIsComplete(t *testing.T) {
	incomplete := regexp.MustCompile("pgregent [^`;,]*\\b(NAME|MEMBER|CLUSTER)\\b|run `pgregent (reinit|restart|member remove)`|ALTER ROLE \\.\\.\\.")
	document := regexp.MustCompile(`/usr/share/doc/pgregent/([\w/-]+\.md)`)
	tr := load(t)
	messages(t, func(file, text string) {
		isDocumentation := strings.Contains(file, "/docgen/") || strings.HasSuffix(file, "/descriptions.go") || strings.HasSuffix(file, "/help.go")
		if !isDocumentation {
			assert.Empty(t, incomplete.FindString(text), "%s: complete the command in %q", file, text)
		}
		for _, reference := range document.FindAllStringSubmatch(text, -1) {
			assert.NotEmpty(t, tr.text[reference[1]], "%s refers to %s", file, reference[0])
		}
	})
}
