package verdict

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// maxDiagnosisLines limits the verdict together with its cause, remedy and consequences.
	maxDiagnosisLines = 10
	// agreementTimeout allows for conditions that the members notice only in a periodic sample.
	agreementTimeout = 90 * time.Second
)

// singleCauses names the conditions that last until they are repaired, and that have one cause.
var singleCauses = []string{
	"standby-stopped", "leader-lost", "majority-lost", "etcd-hangs", "replay-hangs", "wal-receiver-hangs", "replay-left-paused",
	"database-refuses-connections", "database-preloads-missing-library", "database-commits-asynchronously",
	"database-left-read-only", "database-connection-limit-zero", "role-commits-locally", "connection-leak",
	"alter-system-work-mem", "alter-system-read-only-leader", "alter-system-read-only-standby", "alter-system-asynchronous-commit",
	"alter-system-missing-library", "hba-omits-application", "hba-omits-replication", "every-standby-nosync",
	"every-standby-nofailover", "parameter-invalid", "replay-delayed", "full-page-writes-off", "fsync-off-after-bulk-load",
	"failover-manual", "maintenance-mode-forgotten", "preferred-site-misspelled", "too-many-synchronous-standbys",
	"state-directory-unwritable", "wal-directory-unwritable", "syntax-error-in-configuration",
	"private-key-world-readable", "pre-promote-missing", "archive-program-missing-on-standbys", "table-left-unlogged", "locale-missing",
}

// TestMessages checks that one injected condition is reported as one problem, which names the thing to repair, and that status,
// check, list, explain, the status page and the alerts agree on its severity.
func TestMessages(t *testing.T) {
	all := slices.Concat(independent, documented)
	page := startBrowser(t)
	testbeds := sharedTestbed{}
	defer testbeds.discard(t)
	for _, name := range singleCauses {
		t.Run(name, func(t *testing.T) {
			c := all[slices.IndexFunc(all, func(c condition) bool { return c.name == name })]
			testbeds.try(t, c, func(b *testbed) { b.requireOneProblem(page) })
		})
	}
}

// TestPrivilegedIncidentMessages is like TestMessages, for incidents that need a cluster of their own.
func TestPrivilegedIncidentMessages(t *testing.T) {
	page := startBrowser(t)
	for _, c := range incidents {
		t.Run(c.name, func(t *testing.T) {
			b := newTestbed(t)
			defer b.destroy(t)
			b.condition = c
			require.NoError(t, c.inject(b))
			b.requireOneProblem(page)
		})
	}
}

// requireOneProblem waits until every output reports the condition properly, and logs what the commands have printed.
func (b *testbed) requireOneProblem(page browser) {
	var outputs map[string]string
	var previous string
	err := retry(agreementTimeout, time.Second, func() error {
		outputs = map[string]string{}
		before := previous
		previous = ""
		verdict, code, err := b.diagnose("status", outputs)
		if err != nil {
			return err
		}
		// The diagnosis must repeat, because its first version may lack findings that follow a moment later.
		if previous = verdict + " " + code; previous != before {
			return fmt.Errorf("the diagnosis has changed from %q to %q", before, previous)
		}
		for _, command := range []string{"check", "list", "explain"} {
			if v, c, err := b.diagnose(command, outputs); err != nil || v != verdict || c != code {
				return errors.Join(fmt.Errorf("status says %s, but %s says %s %s", previous, command, v, c), err)
			}
		}
		if v, problems, err := page.verdict(b.console()); err != nil || !strings.EqualFold(v, verdict) {
			return errors.Join(fmt.Errorf("status says %s, but the page says %s: %s", previous, v, problems), err)
		}
		return b.compareAlerts(verdict)
	})
	for _, command := range slices.Sorted(maps.Keys(outputs)) {
		b.t.Logf("pgregent %s\n%s", command, outputs[command])
	}
	require.NoError(b.t, err)
}

var (
	// diagnosisPattern matches the verdict, and what follows it up to the next section. In the output of check, the first empty line
	// precedes the findings.
	diagnosisPattern = regexp.MustCompile(`(?m)^(OK|WARNING|CRITICAL|UNKNOWN): .*\n(?:.+\n|\n[A-Z]{4,} .+\n)*`)
	problemPattern   = regexp.MustCompile(`(?ms)^ Problem[ :].*?\[([a-z_]+)\]$|^(?:WARNING|CRITICAL|UNKNOWN) ([a-z_]+)`)
)

// diagnose runs a command, and returns the verdict and the code of its problem if it reports one properly.
func (b *testbed) diagnose(command string, outputs map[string]string) (verdict, code string, err error) {
	out, _ := b.console().Command(command) // The exit status of check is its verdict.
	outputs[command] = out
	diagnosis := diagnosisPattern.FindStringSubmatch(out)
	if b.condition.names == "" && (diagnosis == nil && command == "list" || diagnosis != nil && diagnosis[1] == "OK") {
		return "OK", "", nil
	}
	if diagnosis == nil {
		return "", "", fmt.Errorf("%s gives no verdict", command)
	}
	text := diagnosis[0]
	var codes []string
	for _, match := range problemPattern.FindAllStringSubmatch(text, -1) {
		codes = append(codes, match[1]+match[2])
	}
	unwrapped := strings.Join(strings.Fields(text), " ")
	namesRepair := regexp.MustCompile("(?i)" + b.condition.names).MatchString(unwrapped)
	switch codes = slices.Compact(codes); {
	case b.condition.names == "":
		return "", "", fmt.Errorf("%s reports a condition that needs no repair", command)
	case len(codes) != 1 || strings.Contains(text, "Other problems:"):
		return "", "", fmt.Errorf("%s does not report exactly one problem", command)
	case !namesRepair:
		return "", "", fmt.Errorf("%s: %w", command, errNotNamed)
	case strings.Count(text, "\n") > maxDiagnosisLines:
		return "", "", fmt.Errorf("the diagnosis of %s has more than %d lines", command, maxDiagnosisLines)
	}
	return diagnosis[1], codes[0], nil
}
