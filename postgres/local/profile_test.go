//go:build linux

package local

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// TestProfile checks that a standby finds its dependencies, shows no secret, and differs from its primary only in
// settings that are marked as legitimate differences.
func TestProfile(t *testing.T) {
	for _, major := range postgrestest.Versions() {
		t.Run(major, func(t *testing.T) {
			a := newRig(t, major, func(c *Config) { c.InitdbOptions = []string{"encoding=UTF8", "locale=C"} }).primary()
			a.sql("ALTER SYSTEM SET ssl_passphrase_command = 'echo swordfish'")
			a.sql("ALTER SYSTEM SET statement_timeout = '1h'")
			a.must(a.Reload(t.Context()))
			b := newRig(t, major, nil).follow(a)
			a.sql("CREATE EXTENSION citext SCHEMA public")
			a.sql("CREATE TEXT SEARCH DICTIONARY public.words (TEMPLATE = simple, STOPWORDS = danish)")
			newest := postgres.Dependency{Kind: postgres.DependsOnTextSearchFile, Name: "danish"}
			if major != "16" { // The build that .ci/deps installs lacks ICU.
				a.sql(`CREATE TABLE public.names (name text COLLATE "de-x-icu")`)
				newest = postgres.Dependency{Kind: postgres.DependsOnCollations, Name: "icu"}
			}
			var standby postgres.Profile
			b.eventually("the standby knows of the newest dependency", func() bool {
				var err error
				standby, err = b.Profile(t.Context())
				b.must(err)
				return slices.Contains(standby.Uses, newest)
			})
			require.Contains(t, standby.Uses, postgres.Dependency{Kind: postgres.DependsOnExtension, Name: "citext"})
			require.Contains(t, standby.Uses, postgres.Dependency{Kind: postgres.DependsOnLibrary, Name: "citext"})
			require.Contains(t, standby.Libraries, "citext")
			require.Contains(t, standby.Uses, postgres.Dependency{Kind: postgres.DependsOnTextSearchFile, Name: "danish"})
			require.Contains(t, standby.TextSearchFiles, "danish.stop")
			require.Empty(t, standby.MissingLocales)
			require.Empty(t, standby.BrokenCommands)
			require.NotContains(t, fmt.Sprint(standby), "swordfish")
			require.Equal(t, "(hidden)", standby.Settings["ssl_passphrase_command"].Value)
			require.Equal(t, postgres.EffectiveSetting{Value: "1h", Source: postgres.SettingFromAlterSystem},
				standby.Settings["statement_timeout"], "the agent's session overrides it")

			primary, err := a.Profile(t.Context())
			a.must(err)
			require.Equal(t, primary.HBA, standby.HBA)
			for name, s := range standby.Settings {
				if !s.PerMachine && s.Source != postgres.SettingFromCommandLine {
					require.Equal(t, primary.Settings[name].Value, s.Value, name)
				}
			}

			digestWith := func(option string) []string {
				a.must(os.WriteFile(a.dir.Join("pg_hba.conf"), []byte("local all all peer "+option+"\n"), 0o600))
				p, err := a.Profile(t.Context())
				a.must(err)
				return p.HBA
			}
			require.NotEqual(t, digestWith(""), digestWith("map=staff"), "an option decides who may log in")
			unmapped := digestWith("map=staff")
			a.must(os.WriteFile(a.dir.Join("pg_ident.conf"), []byte("# no rules\n"), 0o600))
			require.Equal(t, unmapped, digestWith("map=staff"))
			a.must(os.WriteFile(a.dir.Join("pg_ident.conf"), []byte("staff alice app\n"), 0o600))
			require.NotEqual(t, unmapped, digestWith("map=staff"))
		})
	}
}
