package backups

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestProtectedSettings changes the protected settings, and follows them through a join, the return of a member without
// its state during a replay, and the replacement of the CA.
func TestProtectedSettings(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.Init("pg1", initrig.CommitAlone, "--set", "ttl=30", "--set", "retry_timeout=10", "--set", "postgresql.parameters.archive_mode=on",
		"--set", "postgresql.parameters.archive_command=true first")
	edit := func(m *initrig.Member, args ...string) (string, error) {
		return m.Command(append([]string{"edit-config", "--protected", "--force"}, args...)...)
	}
	mustEdit := func(m *initrig.Member, args ...string) string {
		out, err := edit(m, args...)
		require.NoError(t, err, out)
		return out
	}
	hasCommand := func(m *initrig.Member, word string) {
		m.AwaitValue("SELECT setting LIKE '%"+word+"%' FROM pg_settings WHERE name = 'archive_command'", "t")
	}
	const appRules = "SELECT count(*) FROM pg_hba_file_rules WHERE user_name = '{app}'"
	const ownRules = "hostssl all all all scram-sha-256, hostssl replication replicator all scram-sha-256"
	hasCommand(pg1, "first")

	t.Log("a member that joins has the settings")
	mustEdit(pg1, "-p", "archive_command=true second", "-s", "postgresql.pg_hba=[host all app all reject, "+ownRules+"]")
	pg2 := c.Join("pg2")
	c.AwaitHealthy()
	hasCommand(pg2, "second")
	pg2.AwaitValue(appRules, "1")
	shown := pg2.Run("show-config", "--protected")
	require.Contains(t, shown, "host all app all reject")
	require.NotContains(t, shown, "second")

	t.Log("rules that lock out the cluster are refused")
	for _, rules := range []string{"host all all", "local all all peer", "hostssl all all all scram-sha-256",
		"hostssl all postgres all scram-sha-256, hostssl replication replicator all scram-sha-256"} {
		_, err := edit(pg2, "-s", "postgresql.pg_hba=["+rules+"]")
		require.ErrorContains(t, err, "pg_hba", rules)
	}

	t.Log("a library needs a restart, and a missing one is rejected")
	rejections := mustEdit(pg2, "-p", "shared_preload_libraries=missing", "-p", "work_mem=much")
	require.Contains(t, rejections, "pg2: the setting shared_preload_libraries was not applied")
	require.Contains(t, rejections, "pg2: the setting work_mem was not applied")
	require.Contains(t, mustEdit(pg2, "-p", "shared_preload_libraries=auto_explain", "-p", "work_mem=4MB"), "pg2 needs a restart")

	t.Log("a member returns without its settings, and the DCS has older ones")
	store := openDCS(t, pg1)
	stored := func() []byte {
		snap, _ := store.Read(t.Context())
		item, _ := snap.Item("protected")
		return item.Value
	}
	old := stored()
	require.NotEmpty(t, old)
	mustEdit(pg1, "-p", "archive_command=true third")
	pg2.Stop()
	require.NoError(t, os.Remove(filepath.Join(pg2.Dir, "data.pgregent", "protected.json")))
	pg2.Start()
	require.True(t, initrig.Await(func() bool {
		_, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{dcs.Put("protected", old)}})
		return err == nil
	}))
	require.True(t, initrig.Await(func() bool { now := stored(); return now != nil && !bytes.Equal(now, old) }))
	c.AwaitHealthy()
	hasCommand(pg2, "third")
	pg2.AwaitValue("SHOW shared_preload_libraries", "auto_explain")

	t.Log("the settings can be changed at every step of a replacement of the CA")
	dir := filepath.Join(c.RootDir, "new-ca")
	pg1.Run("ca", "create", dir)
	for _, step := range []string{"trust", "switch", "retire"} {
		pg1.Run("ca", step, filepath.Join(dir, "pg1.json"))
		c.AwaitHealthy()
		mustEdit(pg2, "-p", "archive_command=true "+step)
		hasCommand(pg2, step)
		pg2.Run("ca", step, filepath.Join(dir, "pg2.json"))
	}
	c.AwaitHealthy()
	require.NoFileExists(t, pg2.PKIFile("transition.keys"))

	t.Log("removing a setting undoes it")
	mustEdit(pg1, "-p", "archive_command=null")
	pg2.AwaitValue("SHOW archive_command", "")
	require.NotContains(t, pg1.Run("list"), "protected_settings")
	require.NotContains(t, pg1.Log()+pg2.Log(), "true third")
}

// openDCS connects to the embedded DCS of a member.
func openDCS(t *testing.T, m *initrig.Member) dcs.Store {
	t.Helper()
	store, err := embedded.OpenStore(t.Context(), embedded.Config{Prefix: "/service/main", DataDir: filepath.Join(m.Dir, "etcd"),
		ConnectAddress: fmt.Sprintf("%s:%d", m.Host, m.EtcdClientPort), CACert: m.PKIFile("ca.crt"),
		Cert: m.PKIFile("member.crt"), Key: m.PKIFile("member.key")}, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() { _ = store.Close() })
	return store
}
