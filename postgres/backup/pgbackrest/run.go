package pgbackrest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/osproc"
	"github.com/pgregent/pgregent/internal/redact"
)

const (
	// requestTimeout limits a command whose duration does not depend on the size of the database. pgBackRest's own timeouts do
	// not cover a mount that hangs.
	requestTimeout = 10 * time.Minute
	// exitTimeout limits the wait for killed processes, which such a mount can delay.
	exitTimeout = 5 * time.Second
)

// Exit statuses of pgBackRest.
const (
	statusNotInArchive = 1
	statusFormatError  = 29
	statusFileMissing  = 55
	statusCryptoError  = 95
)

// invocation describes one run of pgBackRest.
type invocation struct {
	path        string
	args        []string // visible to other users, so without secrets
	env         []string
	timeout     time.Duration // 0: none
	lowPriority bool
	onLine      func(string) // if not nil, it receives the standard output, which run then does not return
	secrets     []string     // removed from the error
}

// commandError is the failure of a command that ran to its end.
type commandError struct {
	status  int
	message string
}

func (e *commandError) Error() string { return e.message }

func hasStatus(err error, statuses ...int) bool {
	failure, ok := errors.AsType[*commandError](err)
	return ok && slices.Contains(statuses, failure.status)
}

// run runs pgBackRest and returns its standard output. The workers of pgBackRest outlive their parent, keep its lock and go on
// writing to the repository, so they get a process group that is killed when run returns or this process dies.
func run(ctx context.Context, in invocation) ([]byte, error) {
	if in.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, in.timeout, fmt.Errorf("no result within %v", in.timeout))
		defer cancel()
	}
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, in.path, in.args...)
	cmd.Dir = "/"
	cmd.Env = append(filterEnv(os.Environ()), in.env...)
	cmd.Stdout = &stdout
	cmd.Stderr = &lineWriter{onLine: func(line string) {
		// Only the last error matters, and a backup can print a warning for every file.
		if strings.HasPrefix(line, "WARN") && !strings.HasPrefix(stderr.String(), "ERROR") {
			stderr.Reset()
		}
		if strings.HasPrefix(line, "ERROR") && strings.HasPrefix(stderr.String(), "WARN") {
			stderr.Reset()
		}
		if stderr.Len() < 4096 {
			stderr.WriteString(line + "\n")
		}
	}}
	if in.onLine != nil {
		cmd.Stdout = &lineWriter{onLine: in.onLine}
	}
	// In a session of its own, it does not share the agent's raised priority under autogroup scheduling.
	cmd.SysProcAttr = osproc.Attr{NewSession: true}.SysProcAttr()
	cmd.Cancel = func() error { return osproc.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second

	err := runWithWatchdog(cmd, func(pid int) {
		if in.lowPriority {
			osproc.LowerPriority(pid)
		} else {
			osproc.ResetPriority(pid)
		}
	})
	if err == nil {
		return stdout.Bytes(), nil
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		message := summarize(stderr.String(), in.secrets)
		if !strings.HasPrefix(stderr.String(), "ERROR") {
			message = strings.TrimSuffix(exit.Error()+": "+message, ": ")
		}
		return nil, &commandError{status: exit.ExitCode(), message: message}
	}
	return nil, err
}

// watchdogScript reads the ID of a process group, and kills the group when its standard input is closed.
const watchdogScript = `read -r group || exit; read -r _; kill -s KILL -- "-$group"`

// runWithWatchdog runs cmd, which leads a process group. When it returns, no process of the group is running.
func runWithWatchdog(cmd *exec.Cmd, started func(pid int)) error {
	watchdog := exec.Command("/bin/sh", "-c", watchdogScript)
	watchdog.Dir = "/"
	watchdog.Env = []string{}
	watchdog.SysProcAttr = osproc.Attr{NewGroup: true}.SysProcAttr() // A signal to our own group must not reach it.
	lifeline, err := watchdog.StdinPipe()
	if err != nil {
		return err
	}
	if err := watchdog.Start(); err != nil {
		return err
	}
	err = osproc.Run(cmd, func() {
		_, _ = fmt.Fprintln(lifeline, cmd.Process.Pid)
		started(cmd.Process.Pid)
	})
	_ = lifeline.Close()
	_ = watchdog.Wait() // It fails if the group is empty, as it normally is.
	if cmd.Process == nil {
		return err
	}
	for deadline := time.Now().Add(exitTimeout); osproc.IsGroupRunning(cmd.Process.Pid) && time.Now().Before(deadline); {
		time.Sleep(5 * time.Millisecond)
	}
	return err
}

// filterEnv removes the settings of pgBackRest, libpq and the agent. It keeps those of cloud providers and OpenSSL.
func filterEnv(environ []string) []string {
	env := slices.DeleteFunc(environ, func(kv string) bool {
		return slices.ContainsFunc([]string{"PG", "PATRONI_", "NOTIFY_SOCKET=", "LC_ALL="}, func(prefix string) bool {
			return strings.HasPrefix(kv, prefix)
		})
	})
	return append(env, "LC_ALL=C")
}

// noisePattern matches the parts of an error that do not help an operator of pgregent: HTTP headers, retries, and hints about
// settings that pgregent manages.
var noisePattern = regexp.MustCompile(`(?s)\*\*\* (Request|Response) Headers \*\*\*:[^*]*(\*[^*][^*]*)*|` +
	`(?m:^\s*(HINT: |\[\w+Error\] on ).*?$)`)

// The body of an HTTP error can echo the request, and a query string can hold a token. Either may have temporary credentials
// that pgBackRest has obtained itself, so only the storage's error code is kept.
var (
	responseBodyPattern = regexp.MustCompile(`(?s)\*\*\* Response Content \*\*\*:(?:.*?<Code>([\w.]+)</Code>)?.*`)
	queryStringPattern  = regexp.MustCompile(`(\*\*\* Path/Query \*\*\*:[^?*]*)\?\S*`)
)

// summarize turns a message of pgBackRest into one line without secrets.
func summarize(message string, secrets []string) string {
	const maxLength = 600
	for _, secret := range secrets {
		message = strings.ReplaceAll(message, secret, redact.Placeholder)
	}
	// The message may quote what a wrong key has decrypted.
	message = strings.Map(func(r rune) rune {
		if r > '~' || r < ' ' && r != '\n' {
			return -1
		}
		return r
	}, message)
	message = queryStringPattern.ReplaceAllString(noisePattern.ReplaceAllString(message, " "), "$1")
	message = strings.Join(strings.Fields(responseBodyPattern.ReplaceAllString(message, "$1")), " ")
	message = strings.TrimPrefix(message, "ERROR: ")
	if len(message) > maxLength {
		return message[:maxLength] + "..."
	}
	return message
}

// lineWriter calls onLine for every complete line.
type lineWriter struct {
	onLine  func(string)
	partial []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	rest := append(w.partial, p...)
	for {
		line, after, found := bytes.Cut(rest, []byte("\n"))
		if !found {
			break
		}
		w.onLine(string(line))
		rest = after
	}
	w.partial = rest
	return len(p), nil
}
