//go:build linux

package local

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// TestTriggerFile checks that no way of setting a trigger file promotes the replicas.
func TestTriggerFile(t *testing.T) {
	for _, major := range pgtest.Versions() {
		t.Run(major, func(t *testing.T) {
			source := newRig(t, major, nil).primary()
			r := newRig(t, major, nil)
			r.must(r.Clone(t.Context(), source.source(), nil))
			trigger := filepath.Join(t.TempDir(), "trigger")
			r.must(os.WriteFile(trigger, nil, 0o666))
			s := r.settings()
			if major < "16" { // later versions lack the parameter and would not start with it in the base file
				base, err := os.OpenFile(r.dir.Join("postgresql.conf"), os.O_APPEND|os.O_WRONLY, 0)
				r.must(err)
				_, err = base.WriteString("\npromote_trigger_file = '" + trigger + "'\n")
				r.must(err)
				r.must(base.Close())
			}
			s.Parameters["promote_trigger_file"] = trigger
			s.RecoveryConf = map[string]string{"Promote_Trigger_File": trigger}
			r.start(postgres.RoleReplica, s, postgres.Upstream{Name: "source", Host: "127.0.0.1", Port: source.port})
			source.sql("CREATE TABLE public.t AS SELECT 1 AS n")
			end := source.sql("SELECT pg_current_wal_lsn()")
			for limit := time.Now().Add(20 * time.Second); r.sql(
				"SELECT coalesce(pg_last_wal_replay_lsn(), '0/0') >= '"+end+
					"'") != "t"; <-time.After(10 * time.Millisecond) {
				if time.Now().After(limit) {
					t.Fatal("the replica does not stream")
				}
			}
			if r.sql("SELECT pg_is_in_recovery()") != "t" || !fsutil.Exists(trigger) {
				t.Error("a setting promoted a replica")
			}
		})
	}
}
