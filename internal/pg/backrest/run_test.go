package backrest

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSummarizeOmitsTemporaryCredentials(t *testing.T) {
	got := Summarize(`ERROR: [039]: HTTP request failed with 400 (Bad Request):
       *** Path/Query ***:
       GET /bucket?WebIdentityToken=canary
       *** Request Headers ***:
       x-amz-security-token: canary
       *** Response Content ***:
       <Error><Code>ExpiredToken</Code><Token-0>canary</Token-0></Error>
`, nil)
	if want := "[039]: HTTP request failed with 400 (Bad Request): *** Path/Query ***: GET /bucket ExpiredToken"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSummarizeKeepsUsefulHints(t *testing.T) {
	got := Summarize("ERROR: [055]: failed\n HINT: has a stanza-create been performed?\n HINT: is there clock skew?\n", nil)
	require.Equal(t, "[055]: failed HINT: is there clock skew?", got)
}

func TestEnvironmentIsTheSameInTheShell(t *testing.T) {
	inherited := []string{"PATH=/usr/bin:/bin", "TZ=Asia/Tokyo", "LANGUAGE=de", "LC_ALL=de_DE", "PGPASSWORD=x", "OTHER=a\nb=c", "OPTIND=1",
		"TMPDIR=/missing", "AWS_ROLE_ARN=role", "https_proxy=proxy", "PGBACKREST_REPO1_PATH=/repo"}
	for _, isUserManaged := range []bool{false, true} {
		want := []string{"PATH=/usr/bin:/bin", "TZ=UTC", "LC_ALL=C", "AWS_ROLE_ARN=role", "https_proxy=proxy"}
		if isUserManaged {
			want = append(want, "PGBACKREST_REPO1_PATH=/repo")
		}
		require.ElementsMatch(t, want, environment(inherited, isUserManaged))
		cmd := exec.Command("/bin/sh", "-c", EnvironmentScript(isUserManaged)+`; env | grep -Ev '^(PWD|SHLVL|OPTIND|_)='`)
		cmd.Env = inherited
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.ElementsMatch(t, want, strings.Fields(string(out)))
	}
}
