package lifecycle

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// installRelease does to a member what a package manager does: it replaces the server's files while the server runs. It returns
// the member's bin directory, in which a program that the release lacks stays as it is.
func installRelease(t *testing.T, m *initrig.Member, releaseBinDir string) (binDir string) {
	t.Helper()
	// PostgreSQL finds its files relative to its real executable. Debian's build expects this path.
	prefix := filepath.Join(m.Cluster.RootDir, "installed-"+m.Name)
	binDir = filepath.Join(prefix, "lib/postgresql/15/bin")
	require.NoError(t, os.MkdirAll(binDir, 0o755))
	link := func(target, path string) {
		require.NoError(t, os.Symlink(target, path+".new"))
		require.NoError(t, os.Rename(path+".new", path))
	}
	link(filepath.Join(releaseBinDir, "../lib"), filepath.Join(binDir, "../lib"))
	link(filepath.Join(releaseBinDir, "../../../../share"), filepath.Join(prefix, "share"))
	programs, err := os.ReadDir(releaseBinDir)
	require.NoError(t, err)
	for _, program := range programs {
		if program.Name() != "postgres" {
			link(filepath.Join(releaseBinDir, program.Name()), filepath.Join(binDir, program.Name()))
		}
	}
	server, err := os.ReadFile(filepath.Join(releaseBinDir, "postgres"))
	require.NoError(t, err)
	// conda-forge's build has the absolute path of its libraries instead, followed by room for a longer one.
	libDir := func(binDir string) []byte {
		padded := make([]byte, 200)
		copy(padded, filepath.Join(binDir, "../lib"))
		return padded
	}
	server = bytes.ReplaceAll(server, libDir(releaseBinDir), libDir(binDir))
	require.NoError(t, os.WriteFile(filepath.Join(binDir, "postgres.new"), server, 0o755))
	require.NoError(t, os.Rename(filepath.Join(binDir, "postgres.new"), filepath.Join(binDir, "postgres")))
	return binDir
}

// TestMinorReleaseGuide follows the guide with two real releases, of which the older cannot load the newer's PL/pgSQL.
func TestMinorReleaseGuide(t *testing.T) {
	older, newer := os.Getenv("PGREGENT_PG15_OLDER"), os.Getenv("PGREGENT_PG15_NEWER")
	if older == "" || newer == "" {
		pgtest.SkipOrFail(t, "two minor releases are needed: set PGREGENT_PG15_OLDER and PGREGENT_PG15_NEWER")
	}
	g := &guide{Cluster: initrig.New(t), t: t, page: "rolling-restart.md", machines: map[string]*initrig.Member{}}
	for _, name := range []string{"pg1", "pg2", "pg3"} {
		m := g.NewMember(name)
		g.machines[name] = m
		g.BinDir = installRelease(t, m, older)
		if name == "pg1" {
			m.Init("--set", "loop_wait=1")
		} else {
			m.StartJoin()
			m.AwaitReady()
		}
	}
	g.AwaitHealthy()
	g.Exec(`CREATE TABLE audited (at timestamptz);
		CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN new.at = now(); RETURN new; END$$;
		CREATE TRIGGER stamp BEFORE INSERT ON audited FOR EACH ROW EXECUTE FUNCTION stamp()`)

	for _, s := range g.steps("Install a minor release") {
		if m := g.machines[s.machine]; s.words[0] == "apt-get" {
			installRelease(t, m, newer)
			_, err := execAndKeepSession(t, m, "SELECT 1").Exec(t.Context(), "DO 'BEGIN END'")
			require.ErrorContains(t, err, "undefined symbol", "the releases must be incompatible")
			report := strings.Join(strings.Fields(awaitCommandOutput(t, m, "new_binaries_installed", "check")), " ")
			require.Contains(t, report, "urgent")
			require.Contains(t, report, "`pgregent restart main ")
			require.NotContains(t, report, "reinstall")
		} else {
			g.run(s)
			g.AwaitHealthy()
		}
		g.Exec("INSERT INTO audited DEFAULT VALUES") // in a new session
	}
	awaitCheckOK(g.machines["pg1"])
}
