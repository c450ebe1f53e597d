package rig

import (
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// commandTimeout is the timeout for a CLI command.
const commandTimeout = 90 * time.Second

// Patroni returns the path of a Patroni 4.1 executable in the tool cache. If it is missing, the test is skipped, or
// fails when PGREGENT_REQUIRE is 1.
func Patroni(t testing.TB, name string) string {
	t.Helper()
	cache := os.Getenv("PGREGENT_CACHE")
	path := filepath.Join(cache, "bin", name)
	if _, err := os.Stat(path); cache == "" || err != nil {
		postgrestest.Require(t, "Patroni: PGREGENT_CACHE/bin/"+name+" (.ci/deps installs it)")
	}
	return path
}

// RunPatroni makes Start run Patroni, with the same configuration file and data directory.
func (d *Node) RunPatroni() { d.Program = []string{Patroni(d.C.T, "patroni")} }

// RunPgregent makes Start run pgregent, with the same configuration file and data directory.
func (d *Node) RunPgregent() {
	d.Program = append(slices.Clone(d.C.options.Prefix), Program("pgregent"), "run")
}

// SwitchDaemon restarts a replica under the daemon that program selects: (*Node).RunPatroni or (*Node).RunPgregent. It waits
// until the replica streams again and returns the time at which the new daemon was started.
func (d *Node) SwitchDaemon(program func(*Node)) (started time.Time) {
	d.C.T.Helper()
	d.Stop()
	program(d)
	d.Start()
	started = time.Now()
	Eventually(d.C.T, time.Minute, d.Name+" streams under the other daemon", d.Streaming)
	return started
}

// IsPatroni reports whether Start starts Patroni.
func (d *Node) IsPatroni() bool { return filepath.Base(d.Program[0]) == "patroni" }

// Tool is a CLI that implements patronictl's commands.
type Tool struct {
	Name string
	run  func(d *Node, input string, args []string) Output
}

// Output is the result of a command.
type Output struct {
	Text   string // stdout and stderr, interleaved
	Stdout string
	Code   int // -1 if killed by a signal or not started
}

// Run runs a command with a node's configuration file.
func (tool Tool) Run(d *Node, args ...string) Output { return tool.run(d, "", args) }

// RunWithInput is like Run but writes lines to the command's standard input.
func (tool Tool) RunWithInput(d *Node, lines []string, args ...string) Output {
	return tool.run(d, strings.Join(lines, "\n")+"\n", args)
}

// Must is like Run but fails the test if the command fails. It returns the output.
func (tool Tool) Must(d *Node, args ...string) string {
	d.C.T.Helper()
	out := tool.Run(d, args...)
	require.Zero(d.C.T, out.Code, "%s %s: %s", tool.Name, strings.Join(args, " "), out.Text)
	return out.Text
}

// Patronictl returns the real patronictl.
func Patronictl(t testing.TB) Tool {
	t.Helper()
	program := Patroni(t, "patronictl")
	return Tool{Name: "patronictl", run: func(d *Node, input string, args []string) Output {
		return command(input, program, append([]string{"-c", d.File}, args...))
	}}
}

// Pgregent returns the pgregent CLI in patronictl compatibility mode, invoked through a symlink of that name.
func Pgregent(t testing.TB) Tool {
	t.Helper()
	link := filepath.Join(t.TempDir(), "patronictl")
	require.NoError(t, os.Symlink(Program("pgregent"), link))
	return Tool{Name: "pgregent", run: func(d *Node, input string, args []string) Output {
		return command(input, link, append([]string{"-c", d.File}, args...))
	}}
}

func command(input, program string, args []string) Output {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin = strings.NewReader(input)
	var stdout, all bytes.Buffer
	locked := &lockedBuffer{b: &all} // written by two goroutines
	cmd.Stdout, cmd.Stderr = io.MultiWriter(&stdout, locked), locked
	cmd.WaitDelay = time.Second
	err := cmd.Run()
	out := Output{Text: all.String(), Stdout: stdout.String(), Code: cmd.ProcessState.ExitCode()}
	if err != nil && out.Code <= 0 {
		out.Code = -1
		out.Text += err.Error()
	}
	return out
}

type lockedBuffer struct {
	b  *bytes.Buffer
	mu sync.Mutex
}

// Write implements io.Writer.
func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}
