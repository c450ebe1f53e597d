package postgrestest

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// testNotRunning checks that calls that need a server return ErrNotRunning without one.
func testNotRunning(t *testing.T, h Harness) {
	n := newPrimary(t, h, "a")
	if _, err := n.ctl.WALEnd(n.callContext()); err == nil {
		t.Error("WALEnd of a running server returned no error")
	}
	n.stop()
	ctx := n.callContext()
	errs := map[string]error{"promote": n.ctl.Promote(ctx, "", 0), "reload": n.ctl.Reload(ctx), "checkpoint": n.ctl.Checkpoint(ctx)}
	if n.caps.Slots != nil {
		errs["slots"] = n.syncSlots(map[string]wal.LSN{"b": 0})
	}
	if n.caps.Bootstrap != nil {
		errs["prepare"] = n.caps.Bootstrap.PrepareCluster(ctx)
	}
	for what, err := range errs {
		if !errors.Is(err, postgres.ErrNotRunning) {
			t.Errorf("%s without a server: %v", what, err)
		}
	}
	st := n.ctl.Observe(ctx)
	if st.Responding || !errors.Is(st.Err, postgres.ErrNotRunning) || st.Role != postgres.RoleUnknown ||
		st.Control.State != postgres.ControlShutDown {
		t.Errorf("status of a stopped server: %+v", st)
	}
	// WaitAccepting must notice at once that the server has exited, although it has not seen it running.
	n.configureAndStart(postgres.RolePrimary, postgres.Upstream{})
	n.must("wait", n.ctl.WaitAccepting(ctx, n.srv.PID()))
	n.srv.KillPostmaster()
	brief, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if err := n.ctl.WaitAccepting(brief, n.srv.PID()); !errors.Is(err, postgres.ErrNotRunning) {
		t.Errorf("waiting for a server that was killed: %v", err)
	}
	st = n.ctl.Observe(ctx)
	if st.Responding || !errors.Is(st.Err, postgres.ErrNotRunning) || st.Control.State != postgres.ControlInProduction {
		t.Errorf("status of a killed server: %+v", st)
	}
}

// testStuckStarting checks that a replica that cannot reach consistency is reported as starting indefinitely.
func testStuckStarting(t *testing.T, h Harness) {
	a := newPrimary(t, h, "a")
	b := newNode(t, h, "b")
	b.cloneFrom(a)
	segments, err := filepath.Glob(filepath.Join(b.setup.DataDir, "pg_wal", "0*"))
	if err != nil || len(segments) == 0 {
		t.Fatalf("the clone has no WAL: %v", err)
	}
	for _, path := range segments {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
	b.configureAndStart(postgres.RoleReplica, postgres.Upstream{})
	st := b.waitFor("starting", func(st postgres.Status) bool { return errors.Is(st.Err, postgres.ErrStarting) })
	if st.Responding || st.Role != postgres.RoleUnknown {
		t.Errorf("status of a starting server: %+v", st)
	}
	ctx, cancel := context.WithTimeout(b.callContext(), 300*time.Millisecond)
	defer cancel()
	if err := b.ctl.WaitAccepting(ctx, b.srv.PID()); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("waiting for a server that is still starting: %v", err)
	}
	// It becomes consistent once a reload gives it an upstream.
	done, err := b.ctl.Configure(b.callContext(), b.settings(), postgres.RoleReplica,
		postgres.Upstream{Name: "a", Host: a.setup.Host, Port: a.setup.Port})
	if err != nil || !done.Changed {
		t.Fatalf("configure: %+v %v", done, err)
	}
	b.must("wait", b.ctl.WaitAccepting(b.callContext(), b.srv.PID()))
}

// testFrozen checks that a hung server does not block Observe beyond its context.
func testFrozen(t *testing.T, h Harness) {
	n := newPrimary(t, h, "a")
	if st := n.ctl.Observe(n.callContext()); !st.Responding {
		t.Fatalf("not responding: %v", st.Err)
	}
	n.srv.Freeze()
	// The first attempt uses the persistent connection, and the others new ones. On a busy machine, the files may not be
	// read within the short timeout, so later attempts may succeed instead.
	sawFiles := false
	for attempt := 0; attempt < 3 || !sawFiles && attempt < 50; attempt++ {
		ctx, cancel := context.WithTimeout(n.callContext(), 400*time.Millisecond)
		begin := time.Now()
		st := n.ctl.Observe(ctx)
		took := time.Since(begin)
		cancel()
		if took > 3*time.Second || st.Responding || st.Err == nil {
			t.Errorf("Observe of a frozen server took %v: responding %v, %v", took, st.Responding, st.Err)
		}
		if errors.Is(st.Err, postgres.ErrNotRunning) {
			t.Errorf("a frozen server is reported as not running: %v", st.Err)
		}
		sawFiles = sawFiles || st.Data == postgres.DataReady && st.Control.State == postgres.ControlInProduction
	}
	if !sawFiles {
		t.Error("Observe does not report the data directory of a frozen server")
	}
	n.srv.Thaw()
	n.waitFor("answering", func(st postgres.Status) bool { return st.Responding })
	n.srv.Stop(syscall.SIGQUIT)
	n.startAndWait(postgres.RolePrimary, postgres.Upstream{}) // a restart breaks the persistent connection
	if st := n.ctl.Observe(n.callContext()); !st.Responding {
		t.Errorf("the first Observe after a restart: %v", st.Err)
	}
}

// testWrongPassword checks that a wrong password is reported and that nothing is modified.
func testWrongPassword(t *testing.T, h Harness) {
	a := newPrimary(t, h, "a")
	b := newNode(t, h, "b")
	b.setup.ReplicationPassword, b.setup.SuperuserPassword = "wrong1", "wrong2"
	b.openController()
	errs := map[string]error{}
	_, errs["identify"] = b.ctl.Identify(b.callContext(), a.asSource())
	if b.caps.Clone != nil {
		errs["clone"] = b.caps.Clone.Clone(b.callContext(), a.asSource(), nil)
	}
	for what, err := range errs {
		if err == nil || !strings.Contains(err.Error(), "password") || strings.Contains(err.Error(), "wrong1") {
			t.Errorf("%s with a wrong password: %v", what, err)
		}
	}
	if st := b.ctl.Observe(b.callContext()); st.Data != postgres.DataEmpty {
		t.Errorf("a clone with a wrong password left %v", st.Data)
	}
	a.setup.SuperuserPassword = "wrong3"
	a.openController()
	st := a.ctl.Observe(a.callContext())
	if st.Responding || st.Err == nil || !strings.Contains(st.Err.Error(), "password") ||
		errors.Is(st.Err, postgres.ErrNotRunning) {
		t.Errorf("Observe with a wrong password: %+v", st)
	}
}

// testCorruptPIDFile checks that a corrupt postmaster.pid is not trusted, and that a reused PID does not prevent a start.
func testCorruptPIDFile(t *testing.T, h Harness) {
	n := newNode(t, h, "a")
	n.initdb()
	path := filepath.Join(n.setup.DataDir, "postmaster.pid")
	for _, content := range []string{"", "\x00\x00\x00", "hello\nworld\n", "99999999999999999999\n",
		"1\n/somewhere/else\n"} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		st := n.ctl.Observe(n.callContext())
		if st.Responding || !errors.Is(st.Err, postgres.ErrNotRunning) || st.Data != postgres.DataReady {
			t.Errorf("with postmaster.pid %q: %+v", content, st)
		}
		if err := n.ctl.Reload(n.callContext()); !errors.Is(err, postgres.ErrNotRunning) {
			t.Errorf("reload with postmaster.pid %q: %v", content, err)
		}
	}
	// A PID reused by another process of this user, as after a container restart, must not prevent the start.
	other := exec.CommandContext(n.callContext(), "cat")
	stdin, err := other.StdinPipe()
	n.must("start another process", errors.Join(err, other.Start()))
	defer func() {
		_ = stdin.Close()
		_ = other.Wait()
	}()
	stale := []byte(strconv.Itoa(other.Process.Pid) + "\n" + n.setup.DataDir + "\n")
	if err := os.WriteFile(path, stale, 0o600); err != nil {
		t.Fatal(err)
	}
	n.startAndWait(postgres.RolePrimary, postgres.Upstream{})
}
