//go:build linux

package local

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// TestForcedParameters checks that neither the settings, the base file nor ALTER SYSTEM can override a forced parameter,
// in ordinary sessions or in WAL senders.
//
//make:ci
func TestForcedParameters(t *testing.T) {
	for _, major := range pgtest.Versions() {
		t.Run(major, func(t *testing.T) {
			number, err := strconv.Atoi(major)
			if err != nil {
				t.Fatal(err)
			}
			r := newRig(t, major, nil)
			r.must(r.Initdb(t.Context(), nil))
			bad, settings, base := map[string]string{}, r.settings(), ""
			for _, h := range postgres.ForcedParameters() {
				if number < h.Since {
					continue
				}
				bad[h.Name] = map[bool]string{true: "on", false: "1"}[h.Value == "off"]
				settings = with(settings, strings.ToUpper(h.Name), bad[h.Name])
				base += h.Name + " = " + bad[h.Name] + "\n"
			}
			// a user-written file is preserved and included
			r.must(os.WriteFile(r.dir.Join("postgresql.conf"), []byte(base), 0o600))
			r.start(postgres.RolePrimary, settings, postgres.Upstream{})
			r.must(r.PrepareCluster(t.Context()))
			for name, value := range bad {
				r.sql("ALTER SYSTEM SET " + name + " = " + value)
			}
			for _, user := range []string{r.cfg.Superuser.Username, r.cfg.Replication.Username} {
				if number >= 19 {
					r.sql("ALTER ROLE " + user + " SET wal_sender_shutdown_timeout = 1")
				}
			}
			r.must(r.Reload(t.Context()))
			r.until("the files are reloaded", func(postgres.Status) bool {
				return r.sql("SELECT count(*) FROM pg_file_settings WHERE sourcefile LIKE '%auto.conf'") == strconv.Itoa(len(bad))
			})
			sender, err := r.client.Connect(t.Context(), pgclient.Target{Host: "127.0.0.1", Port: r.port, Account: pgclient.Replication,
				Replication: true})
			r.must(err)
			defer pgsql.Close(sender)
			for _, h := range postgres.ForcedParameters() {
				if bad[h.Name] == "" {
					continue
				}
				row, err := pgsql.QueryReplicationRow(t.Context(), sender, "SHOW "+h.Name, 1)
				r.must(err)
				if string(row[0]) != h.Value {
					t.Errorf("a WAL sender has %s = %s, want %s", h.Name, row[0], h.Value)
				}
			}
		})
	}
}

// TestOtherMajor checks that Identify and Clone reject a server of another major version.
func TestOtherMajor(t *testing.T) {
	versions := pgtest.Versions()
	for i, major := range versions {
		other := versions[(i+1)%len(versions)]
		if other == major {
			continue // only one version is installed
		}
		t.Run(other+" from "+major, func(t *testing.T) {
			source, r := newRig(t, major, nil).primary(), newRig(t, other, nil)
			_, err := r.Identify(t.Context(), source.source())
			for what, err := range map[string]error{"identify": err,
				"clone": r.Clone(t.Context(), source.source(), nil)} {
				if !errors.Is(err, postgres.ErrMajor) || !strings.Contains(err.Error(), " "+major) ||
					!strings.Contains(err.Error(), " "+other) {
					t.Errorf("%s: %v", what, err)
				}
			}
			if fsutil.Exists(r.cfg.DataDir) {
				t.Error("a data directory was left behind")
			}
		})
	}
}
