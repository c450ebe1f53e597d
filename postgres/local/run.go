package local

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/osproc"
)

// tool describes one run of an external program. Arguments and environment must not contain passwords, which are passed
// in a password file (hazard E2).
type tool struct {
	program      string // a key of Server.programs, or a path
	args         []string
	env          []string
	dir          string // working directory; by default /
	stdin        string
	locale       bool              // inherit the locale, so messages may be translated
	userProgram  bool              // a user's program: it gets the environment from scriptEnv
	echoOutput   bool              // copy its output to the agent's standard error, as for callbacks
	server       bool              // a postmaster, whose children have their own process groups
	stallTimeout time.Duration     // terminate it after this long without progress; 0: never
	progressDir  string            // a directory whose growth counts as progress
	lines        func(line string) // called with each line of standard error; may be nil
}

// output is what a tool printed: the last 64 kB of each stream.
type output struct {
	stdout, stderr string
}

// run runs the tool to completion in its own process group. It is killed when ctx ends or the agent dies. The error
// includes the last lines of its standard error.
func (s *Server) run(ctx context.Context, t tool) (output, error) {
	path := cmp.Or(s.programs[t.program], t.program)
	var stdout, stderr tail
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	cmd := exec.CommandContext(ctx, path, t.args...)
	cmd.Env = append(toolEnv(os.Environ(), t.locale), t.env...)
	if t.userProgram {
		cmd.Env = append(scriptEnv(os.Environ()), t.env...)
	}
	cmd.Dir = cmp.Or(t.dir, "/")
	if t.stdin != "" {
		cmd.Stdin = strings.NewReader(t.stdin)
	}
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	if t.lines != nil {
		cmd.Stderr = io.MultiWriter(&stderr, &lineWriter{each: t.lines})
	}
	if t.echoOutput {
		cmd.Stdout, cmd.Stderr = io.MultiWriter(&stdout, os.Stderr), io.MultiWriter(&stderr, os.Stderr)
	}
	cmd.SysProcAttr = osproc.Attr{NewGroup: true, DieWithParent: true}.SysProcAttr()
	cmd.Cancel = func() error { return osproc.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 2 * time.Second
	if t.server { // SIGQUIT makes it terminate its children
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }
		cmd.WaitDelay = 10 * time.Second
	}
	begin := time.Now()
	err := runLocked(cmd, func() { go cancelWhenStalled(ctx, cancel, cmd.Process.Pid, t.progressDir, t.stallTimeout) })
	s.log.DebugContext(ctx, "program exited", "program", filepath.Base(path), "duration", time.Since(begin), "ok",
		err == nil)
	out := output{stdout: stdout.String(), stderr: stderr.String()}
	if err == nil || errors.Is(err, exec.ErrWaitDelay) { // it succeeded, but a child keeps the output open
		return out, nil
	}
	if cause := context.Cause(ctx); cause != nil {
		return out, fmt.Errorf("%s was terminated: %w", filepath.Base(path), cause)
	}
	if text := lastLines(out.stderr, 4); text != "" {
		return out, fmt.Errorf("%s: %w: %s", filepath.Base(path), err, text)
	}
	return out, fmt.Errorf("%s: %w", filepath.Base(path), err)
}

// runLocked starts cmd and waits for it on a locked OS thread. Pdeathsig fires when the forking thread exits, which the
// Go runtime could otherwise cause at any time.
func runLocked(cmd *exec.Cmd, started func()) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		if err == nil {
			osproc.ResetPriority(cmd.Process.Pid)
			started()
			err = cmd.Wait()
		}
		done <- err
	}()
	return <-done
}

// toolEnv returns a tool's environment, without pgregent and libpq variables. Unless locale is set, it selects the C
// locale, because the tool's messages are parsed.
func toolEnv(environ []string, locale bool) []string {
	env := serverEnv(environ)
	env = slices.DeleteFunc(env, func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		isLocale := strings.HasPrefix(name, "LC_") || name == "LANG" || name == "LANGUAGE"
		return strings.HasPrefix(name, "PG") || isLocale && !locale
	})
	if locale {
		return env
	}
	return append(env, "LANG=C", "LC_ALL=C")
}

// serverEnv returns the postmaster's environment, without the agent's settings, which can contain secrets, and without
// its systemd notification socket. It also removes PGPASSWORD, which would override the password file and break
// replication, and PGOPTIONS, which could override forced parameters in the upstream's WAL sender.
func serverEnv(environ []string) []string {
	without := []string{"PATRONI_", "KUBERNETES_", "PGREGENT_", "NOTIFY_SOCKET=", "PG_GRANDPARENT_PID=", "PGPASSWORD=",
		"PGOPTIONS="}
	return slices.DeleteFunc(slices.Clone(environ), func(kv string) bool {
		return slices.ContainsFunc(without, func(prefix string) bool { return strings.HasPrefix(kv, prefix) })
	})
}

// scriptEnv returns the environment of a user's program. As in Patroni, only the agent's settings and passwords are
// removed.
func scriptEnv(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), func(kv string) bool {
		return strings.HasPrefix(kv, "PATRONI_") || strings.HasPrefix(kv, "NOTIFY_SOCKET=") ||
			strings.HasPrefix(kv, "PGPASSWORD=")
	})
}

// lastLines joins the last n non-empty lines into one.
func lastLines(text string, n int) string {
	lines := slices.DeleteFunc(strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' }),
		func(line string) bool { return strings.TrimSpace(line) == "" })
	return strings.Join(lines[max(0, len(lines)-n):], "; ")
}

// tail keeps the last 64 kB written to it.
type tail struct{ buf []byte }

func (t *tail) Write(p []byte) (int, error) {
	const limit = 64 << 10
	t.buf = append(t.buf, p...)
	if over := len(t.buf) - limit; over > 0 {
		t.buf = append(t.buf[:0], t.buf[over:]...)
	}
	return len(p), nil
}

func (t *tail) String() string { return string(t.buf) }

// lineWriter calls each for every complete line. A carriage return also ends a line, as in progress output.
type lineWriter struct {
	each func(string)
	rest []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.rest = append(w.rest, p...)
	for {
		i := bytes.IndexAny(w.rest, "\r\n")
		if i < 0 {
			break
		}
		if line := string(w.rest[:i]); line != "" {
			w.each(line)
		}
		w.rest = w.rest[i+1:]
	}
	if len(w.rest) > 64<<10 {
		w.rest = nil
	}
	return len(p), nil
}
