// Package program runs the examples as programs of their own, for their tests.
package program

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// asProgram makes the test binary the example itself.
const asProgram = "PGREGENT_TEST_EXAMPLE"

// Main runs main where the test binary was started as the example, and does not return then. It is the first line of
// TestMain.
func Main(main func()) {
	fence.Main()
	if os.Getenv(asProgram) != "" {
		main()
		os.Exit(0)
	}
}

// Program is an example that was started.
type Program struct {
	API string // its REST API, if it is a member

	t    testing.TB
	cmd  *exec.Cmd
	out  string // the file with what it says
	done chan error
	once sync.Once
}

// Start starts the example that is tested, and ends it with the test. PostgreSQL's programs are in its PATH.
func Start(t testing.TB, args ...string) *Program {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	out, err := os.CreateTemp(t.TempDir(), "out")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = out.Close() }()
	p := &Program{t: t, cmd: exec.Command(self, args...), out: out.Name(), done: make(chan error, 1)}
	p.cmd.Env = append(os.Environ(), asProgram+"=1", "PGPASSWORD=secret", "API_PASSWORD=secret",
		"PATH="+postgrestest.Binaries(t, "15")+string(filepath.ListSeparator)+os.Getenv("PATH"))
	p.cmd.Stdout, p.cmd.Stderr = out, out
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { p.done <- p.cmd.Wait() }()
	t.Cleanup(func() {
		p.Stop()
		if t.Failed() {
			t.Logf("%v said:\n%s", args, p.Said())
		}
	})
	return p
}

// Member starts an example that is a member of a cluster, with its usual arguments and more.
func Member(t testing.TB, name, endpoint string, more ...string) *Program {
	t.Helper()
	return MemberAt(t, Address(t), name, endpoint, more...)
}

// MemberAt is Member with the address of its PostgreSQL.
func MemberAt(t testing.TB, listen, name, endpoint string, more ...string) *Program {
	t.Helper()
	api := Address(t)
	p := Start(t, append([]string{name, filepath.Join(t.TempDir(), name), listen, api, endpoint}, more...)...)
	p.API = "http://" + api
	return p
}

// Address is one that is free.
func Address(t testing.TB) string {
	t.Helper()
	return fmt.Sprintf("127.0.0.1:%d", postgrestest.FreePort(t))
}

// Leads reports whether the program's member is the primary.
func (p *Program) Leads() bool { return p.get("/primary") }

// Follows reports whether it is a replica that streams.
func (p *Program) Follows() bool { return p.get("/readiness") && !p.Leads() }

func (p *Program) get(path string) bool {
	res, err := http.Get(p.API + path)
	if err != nil {
		return false
	}
	_ = res.Body.Close()
	return res.StatusCode == http.StatusOK
}

// Until waits until something is so.
func Until(t testing.TB, what string, so func() bool) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(time.Minute); !so(); <-tick.C {
		if time.Now().After(end) {
			t.Fatalf("not within a minute: %s", what)
		}
	}
}

// Said is all that the program has printed.
func (p *Program) Said() string {
	b, _ := os.ReadFile(p.out)
	return string(b)
}

// Await waits until the program has said something.
func (p *Program) Await(text string) {
	p.t.Helper()
	Until(p.t, "it says "+text, func() bool { return strings.Contains(p.Said(), text) })
}

// Stop ends the program in order, if it runs. It fails the test when the program has failed.
func (p *Program) Stop() {
	p.t.Helper()
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	p.Wait()
}

// Wait waits until the program has ended.
func (p *Program) Wait() {
	p.t.Helper()
	p.once.Do(func() {
		select {
		case err := <-p.done:
			if err != nil {
				p.t.Errorf("%v\n%s", err, p.Said())
			}
		case <-time.After(time.Minute):
			_ = p.cmd.Process.Kill()
			p.t.Errorf("it does not end:\n%s", p.Said())
		}
	})
}
