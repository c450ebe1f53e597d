package lifecycle

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestJoinAgain follows the remedy of a witness whose certificate has expired, and then does the same with a data member that
// was removed while it was stopped. Neither has learned of its removal.
func TestJoinAgain(t *testing.T) {
	g := newGuide(t, 2)
	pg1, pg2, witness := g.Members[0], g.Members[1], g.Join("pg3", "--witness")
	g.awaitWhole(3)
	preservedFiles := func(m *initrig.Member) []string {
		configs, _ := filepath.Glob(m.Config + ".old-*")
		etcdData, _ := filepath.Glob(m.Dir + "/etcd/member.old-*")
		return append(configs, etcdData...)
	}
	token := strings.TrimSpace(pg1.Run("token", "create"))
	joinWitness := slices.Concat([]string{"join", token, "--witness"}, witness.Options())

	witness.Stop()
	witness.StartJoin("--witness")
	witness.AwaitReady()
	require.Empty(t, preservedFiles(witness), "a current member is only started")

	witness.Stop()
	g.awaitOutput(pg1, `\| pg3 [ |]+ down since \d{4}-`, "list")
	witness.ExpireCertificate(pg1)
	g.requireRefused(witness, "pgregent member remove", joinWitness...)
	witness.Start()
	require.True(t, initrig.Await(func() bool { return strings.Contains(witness.Log(), "pgregent join --witness") }))
	pg1.Run("member", "remove", "pg3", "--force")
	g.requireRefused(witness, "still running", joinWitness...)
	require.Empty(t, preservedFiles(witness))
	witness.Stop()
	g.Token = strings.TrimSpace(pg1.Run("token", "create"))
	witness.StartJoin("--witness")
	witness.AwaitReady()
	g.awaitWhole(3)
	require.Len(t, preservedFiles(witness), 2)

	pg2.Stop()
	marker := filepath.Join(pg2.Dir, "data", "marker")
	require.NoError(t, os.WriteFile(marker, nil, 0o600))
	pg1.Run("member", "remove", "pg2", "--force")
	pg2.StartJoin()
	pg2.AwaitReady()
	g.awaitWhole(3)
	g.Exec("INSERT INTO t VALUES ('after')")
	g.awaitNotes(pg2, "after")
	require.Len(t, preservedFiles(pg2), 2)
	require.FileExists(t, marker, "the data directory is kept")

	pg2.Stop()
	require.NoError(t, os.RemoveAll(pg2.Dir+"/pki"))
	g.requireRefused(pg2, "whose files are missing", slices.Concat([]string{"join", g.Token}, pg2.Options())...)
}
