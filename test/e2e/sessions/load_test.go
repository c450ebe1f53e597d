//go:build linux

package sessions

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// wrongAnswer starts the result of a request that succeeded with other rows than it had asked for.
const wrongAnswer = "wrong answer"

// request is a client's report of one request. Those of pgbench have no times.
type request struct {
	program        *program
	client, number int
	began, ended   time.Time
	committed      bool   // the commit was acknowledged
	failure        string // empty if the request succeeded with the right answer
}

func (r request) String() string {
	text := fmt.Sprintf("%s, client %d", r.program, r.client)
	if !r.began.IsZero() {
		text += fmt.Sprintf(", began at %s, took %v", r.began.Format("15:04:05.000"), r.ended.Sub(r.began))
	}
	return text + ": " + r.failure
}

// process is a command that runs on an application machine.
type process struct {
	name string
	dir  string
	cmd  *exec.Cmd
	done chan struct{} // closed when cmd has exited
}

// startProcess starts a command in a directory of its own. It is killed when the test ends.
func (a *application) startProcess(t *testing.T, name string, cmd *exec.Cmd) *process {
	p := &process{name: name + " on " + a.Name, dir: t.TempDir(), cmd: cmd, done: make(chan struct{})}
	create := func(name string) *os.File {
		f, err := os.Create(filepath.Join(p.dir, name))
		require.NoError(t, err)
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	cmd.Dir, cmd.Stdout, cmd.Stderr = p.dir, create("stdout"), create("stderr")
	if a.Namespace == nil {
		require.NoError(t, cmd.Start())
	} else {
		require.NoError(t, a.Namespace.Do(func() error { return errors.Join(a.Namespace.Enter(), cmd.Start()) }))
	}
	go func() {
		defer close(p.done)
		_ = cmd.Wait()
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-p.done
		if stderr := p.read("stderr"); t.Failed() && stderr != "" {
			t.Logf("%s:\n%s", p, stderr[max(0, len(stderr)-2000):])
		}
	})
	return p
}

func (p *process) String() string { return p.name }

func (p *process) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(p.dir, name))
	return string(text)
}

func (p *process) running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

func (p *process) awaitExit(t *testing.T) {
	t.Helper()
	rig.Eventually(t, initrig.Timeout, p.name+" exits", func() bool { return !p.running() })
}

// program is a running client program.
type program struct {
	*process
	id     int // unique in the table commits
	driver driver
	app    *application
}

// stop ends the program. pgbench takes SIGALRM for the end of its run, and then completes its log.
func (p *program) stop(t *testing.T) {
	signal := syscall.SIGKILL
	if p.driver.isPgbench {
		signal = syscall.SIGALRM
	}
	_ = p.cmd.Process.Signal(signal)
	p.awaitExit(t)
}

var abortedPattern = regexp.MustCompile(`(?m)^pgbench: error: client (\d+) (.*)`)

// aborted returns a failed request for each client that pgbench has given up. The other programs keep their clients.
func (p *program) aborted() (failed []request) {
	for _, match := range abortedPattern.FindAllStringSubmatch(p.read("stderr"), -1) {
		r := request{program: p, failure: "error: " + match[2]}
		r.client, _ = strconv.Atoi(match[1])
		if strings.Contains(match[2], "(shell)") || strings.Contains(match[2], "expected one row") {
			r.failure = wrongAnswer + ": " + match[2]
		}
		if !slices.ContainsFunc(failed, func(other request) bool { return other.client == r.client }) {
			failed = append(failed, r)
		}
	}
	return failed
}

// pgbenchSuccesses reads the log of pgbench. It returns nothing while pgbench runs, because the log is buffered.
func (p *program) pgbenchSuccesses(t *testing.T) (all []request) {
	if p.running() {
		return nil
	}
	for line := range strings.Lines(p.read(fmt.Sprint("pgbench_log.", p.cmd.Process.Pid))) {
		r := request{program: p, committed: true}
		_, err := fmt.Sscan(line, &r.client, &r.number)
		require.NoError(t, err, line)
		all = append(all, r)
	}
	return all
}

// requests returns the requests that have ended.
func (p *program) requests(t *testing.T) []request {
	if p.driver.isPgbench {
		return append(p.aborted(), p.pgbenchSuccesses(t)...)
	}
	var all []request
	for line := range strings.Lines(p.read("stdout")) {
		if !strings.HasSuffix(line, "\n") {
			break
		}
		r := request{program: p}
		var began, ended int64
		_, err := fmt.Sscan(line, &r.client, &r.number, &began, &ended, &r.committed)
		require.NoError(t, err, line)
		r.began, r.ended = time.UnixMilli(began), time.UnixMilli(ended)
		if result := strings.SplitN(line, " ", 6)[5]; result != "ok\n" {
			r.failure = strings.TrimSpace(result)
		}
		all = append(all, r)
	}
	return all
}

// load is a set of client programs on the application machines.
type load struct {
	t        *testing.T
	b        *testbed
	programs []*program
	// closedBefore holds what the proxies had logged about closed sessions before the load.
	closedBefore []string
}

func (b *testbed) newLoad(t *testing.T) *load {
	return &load{t: t, b: b, closedBefore: b.closedSessions()}
}

// startLoad distributes the drivers over the application machines, and waits until every client has finished its warm-up.
func (b *testbed) startLoad(t *testing.T, endpointFor func(*application, driver) endpoint) *load {
	l := b.newLoad(t)
	for i, d := range b.drivers {
		app := b.apps[i%len(b.apps)]
		l.startProgram(app, d, endpointFor(app, d))
	}
	l.awaitWarmUp()
	return l
}

func (l *load) startProgram(app *application, d driver, e endpoint) {
	if d.server != nil {
		app.startProcess(l.t, "the server of "+d.name, d.server(e))
	}
	l.b.lastProgramID++
	id := l.b.lastProgramID
	cmd := withEnv(d.command(strconv.Itoa(id)), e.environment()...)
	l.programs = append(l.programs, &program{process: app.startProcess(l.t, d.name, cmd), id: id, driver: d, app: app})
}

func (l *load) awaitWarmUp() {
	l.t.Helper()
	l.awaitClients(warmUpRequests+1, time.Time{})
}

// awaitSuccesses waits until every client has succeeded with a request that began after the call, so none of them hangs.
func (l *load) awaitSuccesses() {
	l.t.Helper()
	l.awaitClients(1, time.Now())
}

// awaitClients waits until every client that pgbench has not given up has succeeded with a request that has at least the given
// number and began after since.
func (l *load) awaitClients(number int, since time.Time) {
	l.t.Helper()
	for _, p := range l.programs {
		var err error
		accounted := map[int]bool{}
		ok := initrig.Await(func() bool {
			exited := !p.running()
			for _, r := range p.aborted() {
				accounted[r.client] = true
			}
			require.False(l.t, exited && len(accounted) < clientsPerProgram, "%s has exited", p)
			var succeeded []int
			succeeded, err = l.succeededClients(p, number, since)
			for _, client := range succeeded {
				accounted[client] = true
			}
			return len(accounted) == clientsPerProgram
		})
		if !ok {
			failed := l.failures()
			l.t.Fatalf("%d clients of %s do not succeed; error: %v; last failures:%s", clientsPerProgram-len(accounted), p, err,
				describe(failed[max(0, len(failed)-5):]))
		}
	}
}

// succeededClients returns the clients for which awaitClients need not wait. A running pgbench reports nothing, so its rows count.
func (l *load) succeededClients(p *program, number int, since time.Time) (clients []int, err error) {
	if p.driver.isPgbench {
		rows, err := query[struct{ Client int }](l.b, "app",
			"SELECT DISTINCT client FROM commits WHERE program = $1 AND n >= $2 AND at > $3", p.id, number, since)
		for _, row := range rows {
			clients = append(clients, row.Client)
		}
		return clients, err
	}
	for _, r := range p.requests(l.t) {
		if r.failure == "" && r.number >= number && r.began.After(since) {
			clients = append(clients, r.client)
		}
	}
	return clients, nil
}

func (l *load) requests() (all []request) {
	for _, p := range l.programs {
		all = append(all, p.requests(l.t)...)
	}
	return all
}

func (l *load) failures() []request {
	return slices.DeleteFunc(l.requests(), func(r request) bool { return r.failure == "" })
}

// longestSince returns the duration of the longest request that ended after since on one of the machines.
func (l *load) longestSince(since time.Time, apps ...*application) (longest time.Duration) {
	for _, r := range l.requests() {
		if r.ended.After(since) && slices.Contains(apps, r.program.app) {
			longest = max(longest, r.ended.Sub(r.began))
		}
	}
	return longest
}

// commitKey identifies a request.
type commitKey struct{ Program, Client, Number int }

// storedCommits returns the requests of a program whose rows the primary has.
func (l *load) storedCommits(p *program) map[commitKey]bool {
	database, sql := "app", fmt.Sprint("SELECT program, client, n FROM commits WHERE program = ", p.id)
	if p.driver.name == minifluxDriver {
		database, sql = "miniflux", minifluxCommitsSQL
	}
	rows, err := query[commitKey](l.b, database, sql)
	require.NoError(l.t, err)
	stored := map[commitKey]bool{}
	for _, row := range rows {
		stored[row] = true
	}
	return stored
}

// finish stops the programs once all clients succeed. It checks what must hold after any fault: no client got a wrong answer, and
// the primary has every acknowledged commit. It returns the requests that have failed.
func (l *load) finish() (failed []request) {
	t := l.t
	t.Helper()
	l.awaitSuccesses()
	for _, p := range l.programs {
		p.stop(t)
	}
	var total int
	var summary strings.Builder
	for _, p := range l.programs {
		requests, stored := p.requests(t), l.storedCommits(p)
		assert.GreaterOrEqual(t, len(requests), clientsPerProgram*warmUpRequests, "the requests that %s reported", p)
		if p.driver.isPgbench && len(p.aborted()) == 0 {
			assert.True(t, p.cmd.ProcessState.Success(), "%s: %s", p, p.cmd.ProcessState)
			assert.Contains(t, p.read("stdout"), "number of failed transactions: 0 ", p)
		}
		var longest time.Duration
		failedBefore := len(failed)
		for _, r := range requests {
			if r.number > warmUpRequests {
				longest = max(longest, r.ended.Sub(r.began))
			}
			if r.failure != "" {
				failed = append(failed, r)
			}
			assert.False(t, strings.HasPrefix(r.failure, wrongAnswer), "%s", r)
			isLost := r.committed && !stored[commitKey{p.id, r.client, r.number}]
			require.False(t, isLost, "%s, client %d: acknowledged commit %d is lost", p, r.client, r.number)
		}
		total += len(requests)
		fmt.Fprintf(&summary, "\n%-28s %5d requests, %3d failed", p, len(requests), len(failed)-failedBefore)
		if !p.driver.isPgbench {
			fmt.Fprintf(&summary, ", longest after the warm-up %v", longest)
		}
	}
	t.Logf("%d of %d requests failed:%s", len(failed), total, &summary)
	return failed
}

// finishUndisturbed is like finish, and requires that no request has failed. It also requires that the proxies moved every
// session, because a driver that replaces a closed connection by itself reports no failure.
func (l *load) finishUndisturbed() {
	l.t.Helper()
	failed := l.finish()
	assert.Equal(l.t, l.closedBefore, l.b.closedSessions(), "the sessions that the proxies could not move")
	requireNone(l.t, failed)
}

// requireNone fails the test if there are failed requests, and prints the first of them.
func requireNone(t *testing.T, failed []request) {
	t.Helper()
	if len(failed) > 0 {
		t.Fatalf("%d requests failed:%s", len(failed), describe(failed))
	}
}

// describe returns a line for each of the first requests.
func describe(requests []request) string {
	var text strings.Builder
	for _, r := range requests[:min(len(requests), 60)] {
		fmt.Fprintf(&text, "\n%s", r)
	}
	return text.String()
}

// query runs a query on the primary as the applications' user, without a proxy. T has a field for each column.
func query[T any](b *testbed, database, sql string, args ...any) ([]T, error) {
	ctx, cancel := context.WithTimeout(b.c.T.Context(), 30*time.Second)
	defer cancel()
	conn, err := pgx.Connect(ctx, b.directConnInfo(database))
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }()
	rows, _ := conn.Query(ctx, sql, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[T])
}
