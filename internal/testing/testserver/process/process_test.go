//go:build linux

package process_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/testserver/process"
)

// exitRecorder is a testing.TB that records whether the test failed or was skipped.
type exitRecorder struct {
	testing.TB
	how string
}

func (e *exitRecorder) Fatalf(string, ...any) { e.how = "failed"; runtime.Goexit() }
func (e *exitRecorder) Skipf(string, ...any)  { e.how = "skipped"; runtime.Goexit() }

// outcome runs f as a test and returns "failed", "skipped" or "".
func outcome(t *testing.T, f func(testing.TB)) string {
	t.Helper()
	e := &exitRecorder{TB: t}
	done := make(chan struct{})
	go func() { defer close(done); f(e) }()
	<-done
	return e.how
}

func TestRequire(t *testing.T) {
	for _, c := range []struct {
		require string
		err     error
		want    string
	}{{"", nil, ""}, {"1", nil, ""}, {"", errors.New("missing"), "skipped"}, {"1", errors.New("missing"), "failed"}} {
		t.Setenv("PGREGENT_REQUIRE", c.require)
		if got := outcome(t, func(t testing.TB) { process.SkipIfUnavailable(t, "x", c.err) }); got != c.want {
			t.Errorf("PGREGENT_REQUIRE=%s, %v: %q, want %q", c.require, c.err, got, c.want)
		}
	}
}

// Start retries if a port is in use, and fails immediately on any other error.
func TestStart(t *testing.T) {
	taken := errors.New("java.net.BindException: Address already in use")
	for _, c := range []struct {
		errs   []error
		stops  int
		failed string
	}{{[]error{nil}, 0, ""}, {[]error{taken, taken, nil}, 2, ""}, {[]error{taken, taken, taken}, 3, "failed"},
		{[]error{errors.New("other")}, 1, "failed"}} {
		stops, dirs := 0, []string(nil)
		t.Run("", func(t *testing.T) {
			got := outcome(t, func(t testing.TB) {
				process.Start(t, "x", func(dir string) error {
					dirs = append(dirs, dir)
					return c.errs[len(dirs)-1]
				}, func() { stops++ })
			})
			if got != c.failed || stops != c.stops || len(dirs) != len(c.errs) ||
				len(slices.Compact(dirs)) != len(dirs) {
				t.Errorf("%v: %q after %d stops, in %v", c.errs, got, stops, dirs)
			}
		})
		if stops != c.stops+1 {
			t.Errorf("%v: %d stops after the test, want one more than %d", c.errs, stops, c.stops)
		}
	}
}

func TestPorts(t *testing.T) {
	const lowest = 32768 // default start of the ephemeral port range
	given := map[string]bool{}
	for range 20 {
		addrs, err := process.FreeAddrs(20)
		if err != nil {
			t.Fatal(err)
		}
		for _, addr := range addrs {
			_, port, err := net.SplitHostPort(addr)
			if n, _ := strconv.Atoi(port); err != nil || n < 1024 || n >= lowest || given[addr] {
				t.Errorf("%s: not below %d, or already allocated", addr, lowest)
			}
			given[addr] = true
		}
	}
}

// logContains returns a readiness check that waits for text to appear the given number of times.
func logContains(m *process.Member, text string, times int) func(context.Context) error {
	return func(context.Context) error {
		if strings.Count(m.LogTail(20), text) < times {
			return errors.New("not yet")
		}
		return nil
	}
}

func TestMember(t *testing.T) {
	m := &process.Member{Dir: t.TempDir()}
	t.Cleanup(m.Kill)
	if m.Freeze() == nil || m.Thaw() == nil || m.AwaitReady(time.Millisecond, time.Second, logContains(m, "up", 1)) == nil {
		t.Error("Freeze, Thaw or Wait succeeded on a stopped member")
	}
	run := func(times int) error {
		if err := m.Launch("/bin/sh", []string{"-c", "echo up $$; exec sleep 600"}); err != nil {
			return err
		}
		return m.AwaitReady(time.Millisecond, 10*time.Second, logContains(m, "up", times))
	}
	if err := run(1); err != nil {
		t.Fatal(err)
	}
	if err := m.Freeze(); err != nil {
		t.Errorf("freeze: %v", err)
	}
	// A frozen process does not handle SIGTERM.
	if err := m.Restart(10*time.Millisecond, func() error { return run(2) }); err != nil {
		t.Errorf("restart of a frozen member: %v", err)
	}
	if err := m.Restart(time.Hour, func() error { return run(3) }); err != nil {
		t.Errorf("restart: %v", err)
	}
	pids := regexp.MustCompile(`up (\d+)`).FindAllStringSubmatch(m.LogTail(20), -1)
	if len(pids) != 3 {
		t.Fatalf("3 runs wrote %q", pids)
	}
	for i, pid := range pids {
		n, err := strconv.Atoi(pid[1])
		if err != nil {
			t.Fatal(err)
		}
		if runs := syscall.Kill(n, 0) == nil; runs != (i == 2) {
			t.Errorf("run %d of 3: %v, want only the last one", i+1, runs)
		}
	}
	if err := m.AwaitReady(time.Millisecond, 20*time.Millisecond, logContains(m, "up", 4)); err == nil ||
		!strings.Contains(err.Error(), "not yet") {
		t.Errorf("a member that is never ready: %v", err)
	}
	m.Kill()
	m.Kill() // idempotent
	if err := m.Launch("/bin/sh", []string{"-c", "echo the reason; exit 3"}); err != nil {
		t.Fatal(err)
	}
	err := m.AwaitReady(time.Millisecond, 10*time.Second, func(context.Context) error { return errors.New("not yet") })
	if err == nil || !strings.Contains(err.Error(), "exit status 3") || !strings.Contains(err.Error(), "the reason") {
		t.Errorf("a member that exited: %v", err)
	}
	if err := m.Launch(filepath.Join(m.Dir, "none"), nil); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing program: %v", err)
	}
}
