//go:build linux

package pool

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

// transaction is a client's report of one transaction. Those of pgbench have no times, so none of its failures is excused.
type transaction struct {
	program              *program
	client, number       int
	began, opened, ended time.Time // opened is zero if the transaction is not known to have reached the server
	failure              string    // empty if the commit was acknowledged
}

func (x transaction) String() string {
	text := fmt.Sprintf("%s, client %d", x.program, x.client)
	if !x.began.IsZero() {
		text += fmt.Sprintf(", began at %s, took %v, open for %v", x.began.Format("15:04:05.000"), x.ended.Sub(x.began), x.openFor())
	}
	return text + ": " + x.failure
}

// openFor returns how long the transaction is known to have been open at the server.
func (x transaction) openFor() time.Duration {
	if x.opened.IsZero() {
		return 0
	}
	return x.ended.Sub(x.opened)
}

// isExcused reports whether the transaction was open for longer than the leader waits for the pools.
func (x transaction) isExcused() bool { return x.openFor() > boundedWait }

// program is a running client program.
type program struct {
	id     int // unique in the table commits
	driver string
	app    *application
	dir    string
	cmd    *exec.Cmd
	done   chan struct{} // closed when cmd has exited
}

func (p *program) String() string { return p.driver + " on " + p.app.Name }

func (p *program) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(p.dir, name))
	return string(text)
}

func (p *program) running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// stop ends the program. pgbench takes SIGALRM for the end of its run, and then completes its log.
func (p *program) stop(t *testing.T) {
	signal := syscall.SIGKILL
	if p.driver == pgbenchDriver {
		signal = syscall.SIGALRM
	}
	_ = p.cmd.Process.Signal(signal)
	rig.Eventually(t, initrig.Timeout, p.String()+" exits", func() bool { return !p.running() })
}

var abortedPattern = regexp.MustCompile(`(?m)^pgbench: error: client (\d+) (.*aborted.*)`)

// aborted returns a failed transaction for each client that pgbench has given up. The other programs keep their clients.
func (p *program) aborted() (failed []transaction) {
	for _, match := range abortedPattern.FindAllStringSubmatch(p.read("stderr"), -1) {
		client, _ := strconv.Atoi(match[1])
		if !slices.ContainsFunc(failed, func(x transaction) bool { return x.client == client }) {
			failed = append(failed, transaction{program: p, client: client, failure: match[2]})
		}
	}
	return failed
}

// pgbenchCommits reads the log of pgbench. It returns nothing while pgbench runs, because the log is buffered.
func (p *program) pgbenchCommits(t *testing.T) (all []transaction) {
	if p.running() {
		return nil
	}
	for line := range strings.Lines(p.read(fmt.Sprint("pgbench_log.", p.cmd.Process.Pid))) {
		x := transaction{program: p}
		_, err := fmt.Sscan(line, &x.client, &x.number)
		require.NoError(t, err, line)
		all = append(all, x)
	}
	return all
}

// transactions returns the transactions that have ended.
func (p *program) transactions(t *testing.T) []transaction {
	if p.driver == pgbenchDriver {
		return append(p.aborted(), p.pgbenchCommits(t)...)
	}
	var all []transaction
	for line := range strings.Lines(p.read("stdout")) {
		if !strings.HasSuffix(line, "\n") {
			break
		}
		x := transaction{program: p}
		var began, opened, ended int64
		_, err := fmt.Sscan(line, &x.client, &x.number, &began, &opened, &ended)
		require.NoError(t, err, line)
		x.began, x.ended = time.UnixMilli(began), time.UnixMilli(ended)
		if opened != 0 {
			x.opened = time.UnixMilli(opened)
		}
		if result := strings.SplitN(line, " ", 6)[5]; result != "committed\n" {
			x.failure = strings.TrimSpace(result)
		}
		all = append(all, x)
	}
	return all
}

// load is one program for each driver on each of some application machines.
type load struct {
	t        *testing.T
	b        *testbed
	programs []*program
}

// startLoad starts the programs and waits until every client has finished its warm-up.
func (b *testbed) startLoad(t *testing.T, apps ...*application) *load {
	l := &load{t: t, b: b}
	for _, app := range apps {
		for _, d := range b.drivers {
			require.Contains(t, app.settings, d.name, "the settings that %s printed", app.Name)
			l.startProgram(app, d)
		}
	}
	l.awaitClients("n >= $1", warmUpTransactions)
	return l
}

func (l *load) startProgram(app *application, d driver) {
	t := l.t
	l.b.lastProgramID++
	p := &program{id: l.b.lastProgramID, driver: d.name, app: app, dir: t.TempDir(), done: make(chan struct{})}
	create := func(name string) *os.File {
		f, err := os.Create(filepath.Join(p.dir, name))
		require.NoError(t, err)
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	p.cmd = d.command(strconv.Itoa(p.id), app.settings[d.name])
	p.cmd.Env = append(p.cmd.Environ(), credentials...)
	p.cmd.Dir, p.cmd.Stdout, p.cmd.Stderr = p.dir, create("stdout"), create("stderr")
	require.NoError(t, app.Namespace.Do(func() error { return errors.Join(app.Namespace.Enter(), p.cmd.Start()) }))
	go func() {
		defer close(p.done)
		_ = p.cmd.Wait()
	}()
	t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		<-p.done
		if stderr := p.read("stderr"); t.Failed() && stderr != "" {
			t.Logf("%s:\n%s", p, stderr[:min(len(stderr), 1000)])
		}
	})
	l.programs = append(l.programs, p)
}

// awaitCommits waits until every client has committed a transaction that began after the call, so none of them hangs.
func (l *load) awaitCommits() {
	l.t.Helper()
	l.awaitClients("at > $1", time.Now())
}

// awaitClients waits until every client that pgbench has not given up has a row that satisfies the condition.
func (l *load) awaitClients(condition string, arg any) {
	l.t.Helper()
	var waiting []string
	var err error
	ok := initrig.Await(func() bool {
		var rows []struct{ Program, Client int }
		rows, err = query[struct{ Program, Client int }](l.b, "SELECT DISTINCT program, client FROM commits WHERE "+condition, arg)
		waiting = nil
		for _, p := range l.programs {
			exited := !p.running()
			accounted := map[int]bool{}
			for _, x := range p.aborted() {
				accounted[x.client] = true
			}
			require.False(l.t, exited && len(accounted) < clientsPerProgram, "%s has exited", p)
			for _, row := range rows {
				if row.Program == p.id {
					accounted[row.Client] = true
				}
			}
			if len(accounted) < clientsPerProgram {
				waiting = append(waiting, fmt.Sprintf("%d of %s", clientsPerProgram-len(accounted), p))
			}
		}
		return err == nil && len(waiting) == 0
	})
	if !ok {
		failed := l.failures()
		l.t.Fatalf("clients do not commit: %q, error: %v, last failures: %v", waiting, err, failed[max(0, len(failed)-5):])
	}
}

func (l *load) transactions() (all []transaction) {
	for _, p := range l.programs {
		all = append(all, p.transactions(l.t)...)
	}
	return all
}

func (l *load) failures() []transaction {
	return slices.DeleteFunc(l.transactions(), func(x transaction) bool { return x.failure == "" })
}

// longestSince returns the duration of the longest transaction that ended after since on one of the machines.
func (l *load) longestSince(since time.Time, apps ...*application) (longest time.Duration) {
	for _, x := range l.transactions() {
		if x.ended.After(since) && slices.Contains(apps, x.program.app) {
			longest = max(longest, x.ended.Sub(x.began))
		}
	}
	return longest
}

// finish stops the programs once all clients commit, and checks that the leader has every acknowledged commit. It returns the
// transactions that have failed.
func (l *load) finish() (failed []transaction) {
	t := l.t
	t.Helper()
	l.awaitCommits()
	for _, p := range l.programs {
		p.stop(t)
	}
	type key struct{ Program, Client, Number int }
	rows, err := query[key](l.b, "SELECT program, client, n FROM commits WHERE program >= $1", l.programs[0].id)
	require.NoError(t, err)
	present := map[key]bool{}
	for _, row := range rows {
		present[row] = true
	}
	var committed int
	var longest time.Duration
	for _, p := range l.programs {
		transactions := p.transactions(t)
		assert.GreaterOrEqual(t, len(transactions), clientsPerProgram*warmUpTransactions, "the transactions that %s reported", p)
		if p.driver == pgbenchDriver && len(p.aborted()) == 0 {
			assert.True(t, p.cmd.ProcessState.Success(), "%s: %s", p, p.cmd.ProcessState)
			assert.Contains(t, p.read("stdout"), "number of failed transactions: 0 ", p)
		}
		for _, x := range transactions {
			if x.number > warmUpTransactions {
				longest = max(longest, x.ended.Sub(x.began))
			}
			if x.failure != "" {
				failed = append(failed, x)
				continue
			}
			committed++
			require.True(t, present[key{p.id, x.client, x.number}], "%s, client %d: acknowledged commit %d is lost", p, x.client, x.number)
		}
	}
	t.Logf("%d transactions committed and %d failed; after the warm-up, the longest took %v", committed, len(failed), longest)
	return failed
}

// requireExcused fails the test unless each failed transaction was open for longer than the leader waits for the pools.
func requireExcused(t *testing.T, failed []transaction) {
	t.Helper()
	var unexcused []string
	for _, x := range failed {
		if x.isExcused() {
			t.Logf("excused: %s", x)
		} else {
			unexcused = append(unexcused, x.String())
		}
	}
	if len(unexcused) > 0 {
		t.Fatalf("%d short transactions failed:\n%s", len(unexcused), strings.Join(unexcused[:min(len(unexcused), 30)], "\n"))
	}
}

// query runs a query in the application's database on the primary, without a proxy. T has a field for each column.
func query[T any](b *testbed, sql string, args ...any) ([]T, error) {
	ctx, cancel := context.WithTimeout(b.c.T.Context(), 30*time.Second)
	defer cancel()
	conn, err := pgx.Connect(ctx, b.directConnInfo())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }()
	rows, _ := conn.Query(ctx, sql, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[T])
}
