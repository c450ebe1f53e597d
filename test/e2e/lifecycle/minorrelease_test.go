package lifecycle

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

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
		g.BinDir = m.InstallRelease(older)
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
			m.InstallRelease(newer)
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
