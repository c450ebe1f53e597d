package verdict

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// maxDiagnosisLines limits what pgregent status prints above the members.
const maxDiagnosisLines = 10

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

// TestMessages checks that pgregent status reduces one injected condition to one problem, which names the thing to repair, and
// that it agrees with check on the severity.
func TestMessages(t *testing.T) {
	all := slices.Concat(independent, documented)
	testbeds := sharedTestbed{}
	defer testbeds.discard(t)
	for _, name := range singleCauses {
		t.Run(name, func(t *testing.T) {
			c := all[slices.IndexFunc(all, func(c condition) bool { return c.name == name })]
			testbeds.try(t, c, func(b *testbed) {
				var previous, current string
				// The diagnosis must repeat, because its first version may lack findings that follow a moment later.
				err := retry(noticeTimeout+commitTimeout, checkInterval, func() (err error) {
					previous = current
					if current, err = b.diagnose(); err == nil && current != previous {
						err = fmt.Errorf("the diagnosis has changed from %q to %q", previous, current)
					}
					return err
				})
				require.NoError(t, err)
			})
		})
	}
}

var diagnosisTitle = regexp.MustCompile(`(?s)Problem:.*?\[(\w+)[^]]*\]\n  (?:Consequences|Do this):`)

// diagnose runs pgregent status, and returns the verdict and the code of its problem if it is reported properly.
func (b *testbed) diagnose() (string, error) {
	out, err := b.console().Command("status")
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	text, _, _ := strings.Cut(out, "\n\n")
	verdict, _, _ := strings.Cut(text, ":")
	title := diagnosisTitle.FindStringSubmatch(text)
	if out != b.lastStatus {
		b.t.Logf("status:\n%s", out)
		b.lastStatus = out
	}
	// The operator of TestVerdict accepts the same two kinds of remedy.
	unwrapped := strings.Join(strings.Fields(text), " ")
	namesRepair := regexp.MustCompile("(?i)"+b.condition.names).MatchString(unwrapped) || strings.Contains(unwrapped, "Do this: run `")
	switch r := b.check(); {
	case title == nil:
		return "", fmt.Errorf("no problem is reported: %s", r)
	case strings.Contains(text, "Other problems:"):
		return "", fmt.Errorf("several problems are reported: %s", r)
	case !namesRepair:
		return "", fmt.Errorf("%w: %s", errNotNamed, r)
	case strings.Count(text, "\n") >= maxDiagnosisLines:
		return "", fmt.Errorf("the diagnosis has more than %d lines", maxDiagnosisLines)
	case !strings.EqualFold(verdict, r.Verdict):
		return "", fmt.Errorf("status says %s, but check says %s", verdict, r)
	}
	return verdict + " " + title[1], nil
}
