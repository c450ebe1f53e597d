package rig

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/problem"
)

// Node is one daemon with its configuration file, process and ports.
type Node struct {
	C                *Cluster
	Name, File, Data string
	Host             string // IP address
	PGPort, APIPort  int
	Program          []string        // command for Start, without the configuration file
	Attr             func(*exec.Cmd) // if set, modifies the command before it starts
	Link             *dcstest.Proxy  // proxy between the daemon and the DCS, or nil
	Cmd              *exec.Cmd       // most recent daemon process; nil if never started
	Done             chan struct{}   // closed when the daemon exits
	store            []string        // DCS addresses
	netns            *Namespace      // network namespace; nil: the test's
	id               string          // used in file names; unlike Name, always unique
}

// Write writes the node's configuration file, with extra appended. The configuration keeps shared memory that a killed
// server leaks inside the node's directory.
func (d *Node) Write(extra string) {
	c := d.C
	require.NoError(c.T, os.WriteFile(d.File, []byte(fmt.Sprintf(`scope: %s
name: %s
restapi:
  listen: %s
  connect_address: %s%s
%s
bootstrap:
  dcs:%s
    postgresql:
      use_pg_rewind: true
      parameters: {max_connections: %d}
  initdb:
  - encoding: UTF8
  - data-checksums
postgresql:
  listen: %s
  connect_address: %s
  data_dir: %s
  bin_dir: %s
  pgpass: %s
  authentication:
    superuser: {username: postgres, password: super-secret}
    replication: {username: replicator, password: rep-secret}
    rewind: {username: rewinder, password: rew-secret}
  parameters:
    unix_socket_directories: %s
    shared_buffers: 16MB
    dynamic_shared_memory_type: mmap
    fsync: "off"%s
  pg_hba:
  - local all all trust
  - host all all %s scram-sha-256
  - host replication replicator %s scram-sha-256
%s`, c.Scope, d.Name, d.api(), d.api(), c.options.API, c.Store.Section(d.hosts(), d.Link != nil), c.DCS, c.options.MaxConnections, d.listen(), d.server(), d.Data, c.Bin,
		filepath.Join(c.Root, d.id+".pgpass"), d.sockets(), parameters(c.options.Parameters), d.network(), d.network(), extra)), 0o600))
}

func (d *Node) api() string    { return fmt.Sprintf("%s:%d", d.Host, d.APIPort) }
func (d *Node) server() string { return fmt.Sprintf("%s:%d", d.Host, d.PGPort) }

// listen returns PostgreSQL's listen address. On a dedicated machine it is a wildcard, to include virtual IPs.
func (d *Node) listen() string {
	if d.C.options.Machines != nil {
		return "'*:5432'"
	}
	return d.server()
}

// network returns the client address range for pg_hba.conf.
func (d *Node) network() string {
	if d.netns != nil {
		return "samenet"
	}
	return "127.0.0.1/32"
}

// sockets returns the Unix socket directory. In a Namespace all servers use the same port, so each needs its own.
func (d *Node) sockets() string {
	if d.netns == nil {
		return d.C.Root
	}
	dir := filepath.Join(d.C.Root, d.id+".sock")
	require.NoError(d.C.T, os.MkdirAll(dir, 0o700))
	return dir
}

func parameters(lines []string) string {
	var b strings.Builder
	for _, l := range lines {
		b.WriteString("\n    " + l)
	}
	return b.String()
}

// hosts returns the addresses at which the daemon reaches the DCS.
func (d *Node) hosts() []string {
	if d.Link != nil {
		return []string{d.Link.Addr()}
	}
	return d.store
}

// Replace replaces all occurrences of old in the node's configuration file. It fails the test if there are none.
func (d *Node) Replace(old, with string) {
	d.C.T.Helper()
	b, err := os.ReadFile(d.File)
	require.NoError(d.C.T, err)
	require.Contains(d.C.T, string(b), old)
	require.NoError(d.C.T, os.WriteFile(d.File, []byte(strings.ReplaceAll(string(b), old, with)), 0o600))
}

// Start starts the daemon and appends its output to Log.
func (d *Node) Start() {
	d.C.T.Helper()
	out, err := os.OpenFile(d.Log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(d.C.T, err)
	defer func() { _ = out.Close() }()
	d.Cmd = exec.Command(d.Program[0], append(slices.Clone(d.Program[1:]), d.File)...)
	d.Cmd.Stdout, d.Cmd.Stderr = out, out
	d.Cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if store, ok := d.C.Store.(interface{ environment() []string }); ok {
		d.Cmd.Env = append(os.Environ(), store.environment()...)
	}
	if d.Attr != nil {
		d.Attr(d.Cmd)
	}
	require.NoError(d.C.T, d.netns.start(d.Cmd))
	cmd, done := d.Cmd, make(chan struct{})
	d.Done = done
	go func() { _ = cmd.Wait(); close(done) }()
}

// Log returns the path of the daemon's log.
func (d *Node) Log() string { return filepath.Join(d.C.Root, d.id+".log") }

// GuardLog returns the path of the guard's log.
func (d *Node) GuardLog() string { return filepath.Join(d.Data+".pgregent", "guard.log") }

// ServerLog returns the path of PostgreSQL's log.
func (d *Node) ServerLog() string { return filepath.Join(d.Data+".pgregent", "postgresql.log") }

// Stop shuts the daemon down gracefully and waits for it to exit.
func (d *Node) Stop() {
	d.C.T.Helper()
	_ = d.Cmd.Process.Signal(syscall.SIGTERM)
	d.Wait(60 * time.Second)
}

// Wait waits for the daemon to exit.
func (d *Node) Wait(timeout time.Duration) {
	d.C.T.Helper()
	select {
	case <-d.Done:
	case <-time.After(timeout):
		d.C.T.Fatalf("%s did not exit within %v\n%s", d.Name, timeout, d.Tail())
	}
}

// Running reports whether the daemon is running.
func (d *Node) Running() bool {
	if d.Cmd == nil {
		return false
	}
	select {
	case <-d.Done:
		return false
	default:
		return true
	}
}

// Tail returns the last lines of the daemon's log.
func (d *Node) Tail() string {
	b, _ := os.ReadFile(d.Log())
	lines := strings.Split(string(b), "\n")
	return strings.Join(lines[max(0, len(lines)-150):], "\n")
}

// Kill sends SIGKILL to the daemon only and waits for it to exit.
func (d *Node) Kill() {
	_ = d.Cmd.Process.Kill()
	<-d.Done
}

// Lose simulates a machine failure by killing the agent, the guard and PostgreSQL.
func (d *Node) Lose() {
	_ = d.Cmd.Process.Kill()
	var all []int
	for { // repeat to catch processes forked in the meantime
		pids := d.Processes()
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		all = append(all, pids...)
		if len(pids) == 0 {
			break
		}
		reap(pids)
	}
	<-d.Done
	reap(all)
}

// Processes returns the PIDs of the node's guard and PostgreSQL processes.
func (d *Node) Processes() []int { return append(d.Guards(), d.Servers()...) }

// Guards returns the PID of the node's guard, if it has one.
func (d *Node) Guards() []int {
	return processes(func(dir string) bool {
		cwd, _ := os.Readlink(dir + "/cwd")
		env, _ := os.ReadFile(dir + "/environ")
		return cwd != d.Data && bytes.Contains(env, []byte("PGREGENT_GUARD_DIR="+d.Data+".pgregent\x00"))
	})
}

// Servers returns the PIDs of the processes whose working directory is the node's data directory.
func (d *Node) Servers() []int { return processes(d.serves) }

// Serves reports whether a process is one of Servers.
func (d *Node) Serves(pid int) bool { return d.serves(fmt.Sprintf("/proc/%d", pid)) }

func (d *Node) serves(dir string) bool {
	cwd, _ := os.Readlink(dir + "/cwd")
	return cwd == d.Data
}

func processes(match func(dir string) bool) []int {
	var pids []int
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err == nil && pid != os.Getpid() && match("/proc/"+e.Name()) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// reap waits for processes that were reparented to this one.
func reap(pids []int) {
	for _, pid := range pids {
		for {
			_, err := syscall.Wait4(pid, nil, 0, nil)
			if !errors.Is(err, syscall.EINTR) {
				break
			}
		}
	}
}

// Destroy kills the node's processes and, if the test failed, prints its log.
func (d *Node) Destroy() {
	if d.Cmd != nil {
		d.Lose()
	}
	if d.C.T.Failed() {
		d.C.T.Logf("log of %s:\n%s", d.Name, d.Tail())
	}
}

// Postmaster returns the postmaster's PID, or 0. It does not read postmaster.pid, which may be stale or refer to
// another PID namespace.
func (d *Node) Postmaster() int {
	servers := d.Servers()
	for _, pid := range servers {
		command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		program, _, _ := strings.Cut(string(command), "\x00") // children are titled "postgres: ..."
		if filepath.Base(program) == "postgres" && !slices.Contains(servers, parent(pid)) {
			return pid
		}
	}
	return 0
}

// Receiver returns the PID of the WAL receiver, or 0.
func (d *Node) Receiver() int {
	for _, pid := range d.Servers() {
		if command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); bytes.Contains(command,
			[]byte("walreceiver")) {
			return pid
		}
	}
	return 0
}

func parent(pid int) int {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, after, _ := strings.Cut(string(stat), ") ")
	if f := strings.Fields(after); len(f) > 1 {
		n, _ := strconv.Atoi(f[1])
		return n
	}
	return 0
}

// Get sends a GET request to the REST API and decodes the JSON response. code is 0 if the request failed.
func (d *Node) Get(path string) (code int, body map[string]any) {
	code, text := d.get(path)
	_ = json.Unmarshal(text, &body)
	return code, body
}

func (d *Node) get(path string) (code int, body []byte) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+d.api()+path, nil)
	if err != nil {
		return 0, nil
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil
	}
	defer func() { _ = res.Body.Close() }()
	body, _ = io.ReadAll(res.Body)
	return res.StatusCode, body
}

// Reason returns the reason code of the member's last decision, or "" if it does not respond.
func (d *Node) Reason() policy.Reason {
	s, _ := d.status()
	return policy.Reason(s.Pgregent.Reason)
}

// Problems returns the problems that the member reports, except those that the test setup causes. If the member does
// not respond, the result is one problem with the code [problem.APIUnreachable].
func (d *Node) Problems() []problem.Problem {
	s, ok := d.status()
	if !ok {
		return []problem.Problem{{Code: problem.APIUnreachable, Cause: "no response to the test's request"}}
	}
	return slices.DeleteFunc(problem.Merge(s.Pgregent.ProblemDetails, s.Pgregent.Problems), func(p problem.Problem) bool {
		// Members in network namespaces listen on addresses other than loopback, and most tests set no password.
		openAPI := d.netns != nil && p.Code == problem.InsecureConfig && strings.Contains(p.Cause, "REST API")
		return openAPI || p.Code == problem.FsyncOff
	})
}

// Reports reports whether the member has a problem with the code whose text contains all of values. Values are names,
// paths and commands; tests do not depend on the wording around them.
func (d *Node) Reports(code problem.Code, values ...string) bool {
	return slices.ContainsFunc(d.Problems(), func(p problem.Problem) bool {
		lacks := func(value string) bool { return !strings.Contains(p.String(), value) }
		return p.Code == code && !slices.ContainsFunc(values, lacks)
	})
}

// Cleared reports whether the member responds and has no problem with the code.
func (d *Node) Cleared(code problem.Code) bool {
	s, ok := d.status()
	return ok && !slices.ContainsFunc(s.Pgregent.ProblemDetails, func(p problem.Problem) bool { return p.Code == code })
}

// Post sends a POST request to the REST API and returns the status code and body.
func (d *Node) Post(path, body string) (int, string) {
	res, err := http.Post("http://"+d.api()+path, "application/json",
		strings.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	defer func() { _ = res.Body.Close() }()
	b, _ := io.ReadAll(res.Body)
	return res.StatusCode, string(b)
}

// Primary reports whether GET /primary succeeds.
func (d *Node) Primary() bool {
	code, _ := d.Get("/primary")
	return code == http.StatusOK
}

// Streaming reports whether the node is a streaming replica.
func (d *Node) Streaming() bool {
	_, body := d.Get("/patroni")
	return body["role"] == "replica" && body["replication_state"] == "streaming"
}
