package backups

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestRestoreNextToCluster restores copies and tables while the cluster keeps running.
func TestRestoreNextToCluster(t *testing.T) {
	c := initrig.New(t)
	repository := filepath.Join(c.RootDir, "repository")
	require.NoError(t, os.Mkdir(repository, 0o700))
	leader := c.Init("pg1", initrig.CommitAlone)
	leader.Run("backup", "enable", repository, "--force")
	standby := c.Join("pg2")
	c.AwaitHealthy()
	c.Exec("CREATE TABLE orders (id serial PRIMARY KEY, item text); CREATE TABLE later (id int)")
	c.Exec("INSERT INTO orders (item) VALUES ('one'), ('two')")
	beforeThird := time.Now().Format(time.RFC3339Nano)
	c.Exec("INSERT INTO orders (item) VALUES ('three')")
	c.Exec("DROP TABLE orders")
	c.Exec("INSERT INTO later VALUES (1)")
	requireNoCopies := func() {
		t.Helper()
		require.Empty(t, restoreOutcome(t, leader, "--list"))
	}

	t.Log("A target outside the range is refused.")
	_, err := leader.Command("restore", "--to", "2 days ago")
	require.ErrorContains(t, err, "outside the restorable range; restorable: 20")
	requireNoCopies()

	t.Log("A dropped table is back in two commands, even if a backup has followed the drop.")
	leader.Run("backup", "run")
	file := filepath.Join(c.RootDir, "orders.sql")
	out := standby.Run("restore", "--before-drop", "orders", "--output", file)
	t.Log(out)
	load := regexp.MustCompile(`pgregent (restore --load .*)`).FindStringSubmatch(out)
	require.NotNil(t, load)
	requireNoCopies()
	script, err := os.ReadFile(file)
	require.NoError(t, err)
	truncated, _, found := strings.Cut(string(script), "3\tthree")
	require.True(t, found, string(script))
	require.NoError(t, os.WriteFile(file+".part", []byte(truncated), 0o600))
	_, err = standby.Command("restore", "--load", file+".part")
	require.ErrorContains(t, err, "not a complete file")
	t.Log(standby.Run(strings.Fields(load[1])...))
	c.Exec("INSERT INTO orders (item) VALUES ('four')")
	leader.AwaitValue("SELECT string_agg(item, ' ' ORDER BY id) FROM orders", "one two three four")
	leader.AwaitValue("SELECT count(*) FROM later", "1")
	_, err = standby.Command(strings.Fields(load[1])...)
	require.ErrorContains(t, err, "already exists")

	t.Log("The restore outlasts the command and the member's machine.")
	command := exec.Command(rig.ProgramPath("pgregent"), "restore", "-c", leader.Config, "--to", beforeThird)
	require.NoError(t, command.Start())
	var requested []admin.Copy
	require.True(t, initrig.Await(func() bool {
		requested = restoreOutcome(t, leader, "--list")
		return len(requested) == 1 && requested[0].State != "planning"
	}))
	standby.Kill()
	_ = command.Process.Kill()
	_ = command.Wait()
	require.Equal(t, standby.Name, requested[0].Member)
	standby.Start()
	require.True(t, initrig.Await(func() bool {
		list, _ := leader.Command("restore", "--list")
		return strings.Contains(list, requested[0].ID)
	}))
	c.AwaitHealthy()
	restored := restoreCopy(t, leader, "--to", beforeThird)
	require.Equal(t, requested[0].ID, restored.ID)
	server := serverOfCopy(t, leader, restored)
	items, err := queryColumn[string](t, server, "SELECT item FROM orders ORDER BY id")
	require.NoError(t, err)
	require.Equal(t, []string{"one", "two"}, items)
	_, err = queryColumn[string](t, server, "DELETE FROM orders RETURNING item")
	require.ErrorContains(t, err, "read-only")

	t.Log("A failed dump leaves no file, and the copy stays for another attempt.")
	_, err = leader.Command("restore", "--to", beforeThird, "--table", "orders", "--table", "misspelled", "--output", file+"2")
	require.ErrorContains(t, err, restored.ID)
	require.NoFileExists(t, file+"2")

	t.Log("A copy expires.")
	t.Log(leader.Run("restore", "--to", beforeThird, "--keep", "1s"))
	require.True(t, initrig.Await(func() bool { return !strings.Contains(leader.Run("restore", "--list"), restored.ID) }))
	_, err = server.Connect(t.Context())
	require.Error(t, err)
}

func decodeJSON[T any](t *testing.T, text string) (value T) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(text), &value), text)
	return value
}

// restoreOutcome runs pgregent restore on a member's machine, and returns the copies that it reports.
func restoreOutcome(t *testing.T, m *initrig.Member, args ...string) []admin.Copy {
	t.Helper()
	return decodeJSON[struct{ Copies []admin.Copy }](t, m.Run(append([]string{"restore", "--format", "json"}, args...)...)).Copies
}

func restoreCopy(t *testing.T, m *initrig.Member, args ...string) admin.Copy {
	t.Helper()
	copies := restoreOutcome(t, m, args...)
	require.Len(t, copies, 1)
	return copies[0]
}

// serverOfCopy returns a value that connects to a copy with the credentials of m.
func serverOfCopy(t *testing.T, m *initrig.Member, c admin.Copy) *initrig.Member {
	t.Helper()
	address, err := pgconn.ParseConfig(c.ConnString)
	require.NoError(t, err)
	return &initrig.Member{Cluster: m.Cluster, Dir: m.Dir, Host: address.Host, PGPort: int(address.Port)}
}

// queryColumn returns the only column of a query's result.
func queryColumn[T any](t *testing.T, m *initrig.Member, sql string) ([]T, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	conn, err := m.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }()
	rows, _ := conn.Query(ctx, sql)
	return pgx.CollectRows(rows, pgx.RowTo[T])
}
