package verdict

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

var shots = flag.String("shots", "", "directory for the screenshots in docs/images; must be writable by the user postgres")

// TestPrivilegedStatusPage keeps the page of a standby open while the leader is lost and returns, and while the repository fails.
func TestPrivilegedStatusPage(t *testing.T) {
	page := startBrowser(t)
	b := newTestbed(t)
	defer b.destroy(t)
	require.NoError(t, steps(onMachines(false, "--backup", b.mountRepository("/mnt")), awaitRestoreTest)(b))
	lost := b.leader
	require.NoError(t, page.open(b.standbys[0]))
	requireShown := func(name, pattern string) {
		t.Helper()
		err := page.await(fmt.Sprintf(`new RegExp(%q, 's').test($('health').innerText + $('members').innerText)`, pattern))
		text, _ := chromedp.Run(page.ctx, chromedp.Evaluate[string]("document.body.innerText"))
		require.NoError(t, err, "the page does not match %s:\n%s", pattern, text)
		if *shots != "" {
			image, err := chromedp.Run(page.ctx, chromedp.CaptureScreenshot())
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(filepath.Join(*shots, name+".png"), image, 0o644))
		}
	}

	require.NoError(t, page.await(`$('verdict').innerText.startsWith('OK')`))
	lost.Kill()
	requireShown("status-page-member-down", "^Critical.*Applications can write.*"+lost.Name+" is down.*"+lost.Name+`[\sA-Za-z]+Down\s+since`)
	lost.Start()
	require.NoError(t, b.awaitOK())
	requireShown("status-page", "^OK.*2 of 2")

	require.NoError(t, page.open(lost))
	lost = b.leader
	// The script makes the failover last long enough to be seen.
	require.NoError(t, steps(configure(everyone, "postgresql.pre_promote", "sleep 5"), (*testbed).awaitOK)(b))
	lost.Kill()
	requireShown("status-page-failover", "^Critical.*Applications cannot write until.*"+lost.Name+" is down")
	lost.Start()
	require.NoError(t, b.awaitOK())

	require.NoError(t, shell(leader, "! cat /dev/zero > /mnt/ballast")(b))
	b.admitTestUser()
	require.NoError(t, writeIncompressibleWAL(b))
	requireShown("status-page-repository", "^Warning.*Applications can write.*repository is full")
}
