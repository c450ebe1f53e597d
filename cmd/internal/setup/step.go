package setup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/backup/pgbackrest"
)

// StepCommand is the hidden command of the main program that calls RunStep.
const StepCommand = "setup-step"

// stepStopTimeout is how long an interrupted step has to clean up.
const stepStopTimeout = time.Minute

// A step is a part of init or join that runs programs on the repository. It runs in a child process under the member's account,
// because it must find out what that account can do, and because root must not run programs on files that others control. The
// exported fields of a step carry its arguments and results.
type step interface {
	run(ctx context.Context, r stepEnv) error
}

func allSteps() []step {
	return []step{&checkNewRepository{}, &claimRepository{}, &checkSharedRepository{}, &planRestore{}, &restoreData{}}
}

func stepName(s step) string { return reflect.TypeOf(s).Elem().Name() }

// stepMessage is the standard input and output of the child. It contains secrets.
type stepMessage struct {
	Location backup.Location
	DataDir  string
	Step     step
	Error    string
}

// stepEnv is what a step works with.
type stepEnv struct {
	Env
	location backup.Location
	tool     *pgbackrest.Tool
	repo     backup.Repository
	dataDir  string
	// tempDir is a private directory that is removed after the step.
	tempDir string
}

// runStep runs a step on the repository at a location, and stores the results in s.
func (m *machine) runStep(ctx context.Context, at backup.Location, s step) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	message := stepMessage{Location: at, DataDir: m.dataDir, Step: s}
	request, err := json.Marshal(message)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, self, StepCommand, stepName(s))
	cmd.SysProcAttr = osproc.Attr{NewGroup: true, DieWithParent: true}.SysProcAttr()
	m.account.applyToCommand(cmd)
	cmd.Env = m.account.environ()
	cmd.Stdin, cmd.Stderr = bytes.NewReader(request), m.Out
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = stepStopTimeout

	runtime.LockOSThread() // The child is killed when the thread that has started it exits.
	defer runtime.UnlockOSThread()
	response, err := cmd.Output()
	switch {
	case ctx.Err() != nil:
		return errors.New("interrupted; repeat the command to start over")
	case err != nil:
		return fmt.Errorf("run %s: %w", cmd, err)
	}
	if err := decodeStepMessage(bytes.NewReader(response), &message); err != nil {
		return fmt.Errorf("read the output of %s: %w", cmd, err)
	}
	switch {
	case message.Error == "":
		return nil
	case m.account.switches: // Root would not understand why a permission is denied.
		return fmt.Errorf("%s (running as user %s)", message.Error, m.account.name)
	}
	return errors.New(message.Error)
}

func decodeStepMessage(r io.Reader, into *stepMessage) error {
	decoder := json.NewDecoder(r)
	decoder.UseNumber() // as in the dynamic configuration
	return decoder.Decode(into)
}

// RunStep implements StepCommand. It writes the progress of the step to env.Out.
func RunStep(ctx context.Context, env Env, name string, in io.Reader, out io.Writer) error {
	var message stepMessage
	for _, s := range allSteps() {
		if stepName(s) == name {
			message.Step = s
		}
	}
	if message.Step == nil {
		return fmt.Errorf("unknown step %q", name)
	}
	if err := decodeStepMessage(in, &message); err != nil {
		return err
	}
	if err := openRepositoryAndRun(ctx, env, message); err != nil {
		message.Error = err.Error()
	}
	return json.NewEncoder(out).Encode(message)
}

func openRepositoryAndRun(ctx context.Context, env Env, message stepMessage) (err error) {
	r := stepEnv{Env: env, location: message.Location, dataDir: message.DataDir}
	if r.tempDir, err = createTempDir(r.dataDir); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(r.tempDir) }()
	if err := os.Setenv("TMPDIR", r.tempDir); err != nil { // This process runs only the step.
		return err
	}
	r.tool = pgbackrest.New(pgbackrest.Config{Dir: filepath.Join(r.tempDir, "pgbackrest"), DataDir: r.dataDir})
	if r.repo, err = r.tool.Open(ctx, r.location); err != nil {
		return err
	}
	defer func() { _ = r.repo.Close() }()
	return message.Step.run(ctx, r)
}

// createTempDir creates a private directory for a step. TMPDIR may be missing, read-only or another user's, so it also tries
// the ancestors of the data directory, of which the member's account usually owns one.
func createTempDir(dataDir string) (dir string, err error) {
	parents := []string{os.TempDir()}
	for parent := filepath.Dir(dataDir); parent != filepath.Dir(parent); parent = filepath.Dir(parent) {
		parents = append(parents, parent)
	}
	for _, parent := range append(parents, "/var/tmp", "/dev/shm") {
		if dir, err = os.MkdirTemp(parent, "pgregent-setup"); err == nil {
			return filepath.Abs(dir)
		}
	}
	return "", fmt.Errorf("cannot create a temporary directory; make %s writable: %w", os.TempDir(), err)
}
