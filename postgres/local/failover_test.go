//go:build linux

package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// TestFailoverStartsNothing checks that observing a replica and changing its upstream need no new process or session.
// Starting processes is slow on a busy machine.
func TestFailoverStartsNothing(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	runs := filepath.Join(t.TempDir(), "runs")
	script := filepath.Join(t.TempDir(), "postgres")
	b.must(os.WriteFile(script, fmt.Appendf(nil, "#!/bin/sh\necho \"$@\" >>%s\nexec %s \"$@\"\n", runs,
		b.programs.Paths()["postgres"]), 0o755))
	b.programs.Paths()["postgres"] = script
	b.dataDirObserver.installed = newInstalledVersionCache(b.programs) // The script is not a newly installed version.

	if st := b.Observe(t.Context()); !st.Streaming || st.Timeline != 1 {
		t.Fatalf("status of a replica: %+v", st)
	}
	pgsql.Close(b.observer.replicationConn) // opened by an observation before the receiver started
	b.observer.replicationConn = nil
	a.proc.Stop(syscall.SIGINT)
	deadline := time.Now().Add(time.Minute)
	for b.Observe(t.Context()).Streaming && time.Now().Before(deadline) {
		<-time.After(5 * time.Millisecond)
	}
	if st := b.Observe(t.Context()); st.Streaming || st.Timeline != 1 || b.observer.replicationConn != nil {
		t.Errorf("status of a replica that lost its upstream: %+v; a session was opened: %v", st, b.observer.replicationConn != nil)
	}
	for _, up := range []postgres.Upstream{{}, {Name: "c", Host: "127.0.0.1", Port: 1, Slot: "b"}} {
		if done, err := b.Configure(t.Context(), b.settings(), postgres.RoleReplica, up); err != nil || !done.Changed {
			t.Fatal(done, err)
		}
		if text, _ := os.ReadFile(b.dir.ConfigFile()); strings.Contains(string(text), "port=1 ") != (up.Name != "") {
			t.Errorf("the upstream %q is configured as %s", up.Name, text)
		}
	}
	if ran, err := os.ReadFile(runs); err == nil {
		t.Errorf("changing the upstream ran a program: %s", ran)
	}

	// User settings get a dry run whenever they differ from what PostgreSQL has accepted.
	s := b.settings()
	s.Parameters["work_mem"] = "much"
	for range 2 {
		if _, err := b.Configure(t.Context(), s, postgres.RoleReplica, postgres.Upstream{}); err != nil {
			t.Fatal(err)
		}
		text, _ := os.ReadFile(b.dir.ConfigFile())
		ran, _ := os.ReadFile(runs)
		if strings.Contains(string(text), "work_mem") || len(ran) == 0 {
			t.Errorf("an invalid value is in the file, after %q:\n%s", ran, text)
		}
		b.must(os.Remove(runs))
	}
}

// TestPromoteCancelled checks that a cancelled promotion leaves no promote file for the server to act on later.
func TestPromoteCancelled(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := b.Promote(ctx, "", 0); !errors.Is(err, context.Canceled) {
		t.Errorf("Promote with a canceled context: %v", err)
	}
	if fsutil.Exists(b.dir.Join("promote")) {
		t.Error("the promote signal file still exists")
	}
	a.sql("CREATE TABLE public.after AS SELECT 1 AS i")
	b.waitRows(a)
	if got := b.sql("SELECT pg_is_in_recovery()"); got != "t" {
		t.Error("the server was promoted anyway")
	}
}
