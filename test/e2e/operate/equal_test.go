package operate

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/testing/ctlcompare"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// Fixtures shared with the CLI's unit tests: the DCS keys of handwritten clusters, and patronictl's recorded results.
const (
	clusters     = "../../../cmd/internal/ctl/testdata/clusters.yml"
	recordedFile = "../../../cmd/internal/ctl/testdata/patronictl.jsonl"
)

// cliComparison compares two CLIs given the same DCS keys and REST API responses.
type cliComparison struct {
	dir, addr string
	keys      map[string]map[string]string
	api       *fakeAPI
	programs  [2]string // patronictl, pgregent
}

// result is the observable effect of a command.
type result struct {
	Code     int               `json:"code"`
	Stdout   string            `json:"stdout"`
	Stderr   string            `json:"stderr,omitempty"` // the "Error: " line, if any
	Requests []string          `json:"requests,omitempty"`
	Changed  map[string]string `json:"changed,omitempty"` // DCS keys; an empty value means deleted
}

// TestSameAsPatronictl runs patronictl and pgregent on handwritten clusters and compares stdout, exit code, REST
// requests and DCS changes. By default it runs a sample, enough to check that the recordings used by the CLI's unit
// tests are still accurate. PROVE=full runs all cases, and PGREGENT_RECORD=1 updates the recordings.
func TestSameAsPatronictl(t *testing.T) {
	e := newCLIComparison(t)
	record := os.Getenv("PGREGENT_RECORD") == "1"
	var recorded bytes.Buffer
	golden := readRecorded(t, record)
	for i, c := range cliCases() {
		if i%12 != 0 && !full() && !record {
			continue
		}
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			fromPatroni := e.run(t, 0, c)
			if record {
				c.Want = fromPatroni
				require.NoError(t, json.NewEncoder(&recorded).Encode(c))
				return
			}
			require.Equal(t, golden[i], fromPatroni, "patronictl %q differs from the recording", c.Args)
			fromPgregent := e.run(t, 1, c)
			if c.Own != "" {
				require.Equal(t, fromPatroni.Code, fromPgregent.Code, "%q: %s%s", c.Args, fromPgregent.Stdout, fromPgregent.Stderr)
				return
			}
			ctlcompare.RequireSameOutput(t, c.Scope, c.Args, fromPatroni.Stdout, fromPgregent.Stdout)
			fromPgregent.Stdout = fromPatroni.Stdout
			require.Equal(t, fromPatroni, fromPgregent, "patronictl %q", c.Args)
		})
	}
	if record {
		require.NoError(t, os.WriteFile(recordedFile, recorded.Bytes(), 0o644))
	}
}

// readRecorded returns the recorded results in the order of the cases.
func readRecorded(t *testing.T, none bool) (all []result) {
	if none {
		return nil
	}
	b, err := os.ReadFile(recordedFile)
	require.NoError(t, err)
	for line := range bytes.Lines(b) {
		var c cliCase
		require.NoError(t, json.Unmarshal(line, &c))
		all = append(all, c.Want)
	}
	require.Len(t, all, len(cliCases()), "record the cases again")
	return all
}

func newCLIComparison(t *testing.T) *cliComparison {
	e := &cliComparison{dir: t.TempDir(), programs: [2]string{rig.PatroniPath(t, "patronictl")}}
	e.programs[1] = filepath.Join(e.dir, "patronictl")
	require.NoError(t, os.Symlink(rig.ProgramPath("pgregent"), e.programs[1]))
	b, err := os.ReadFile(clusters)
	require.NoError(t, err)
	require.NoError(t, yaml.Unmarshal(b, &e.keys))
	e.api = newFakeAPI(t)
	e.addr = etcdserver.Start(t, 1).Addr(0)
	return e
}

// file writes a configuration file for a scope and returns its path.
func (e *cliComparison) file(t *testing.T, scope string) string {
	t.Helper()
	path := filepath.Join(e.dir, "ctl.yml")
	text := fmt.Sprintf("scope: %q\nnamespace: /service/\nname: tool\netcd3:\n  hosts: [%q]\n  use_proxies: true\nctl:\n  authentication: {username: op, password: secret}\n", scope, e.addr)
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// reset replaces the DCS contents with the fixture keys of a scope.
func (e *cliComparison) reset(t *testing.T, store dcs.Store, scope string) {
	t.Helper()
	snap, err := store.Read(t.Context())
	require.NoError(t, err)
	var txn dcs.Txn
	for _, it := range snap.Items {
		if _, ok := e.keys[scope][it.Key]; !ok {
			txn.Then = append(txn.Then, dcs.Delete(it.Key))
		}
	}
	for k, v := range e.keys[scope] {
		txn.Then = append(txn.Then, dcs.Put(k, []byte(strings.ReplaceAll(v, "API", e.api.addr))))
	}
	if len(txn.Then) > 0 {
		_, err = store.Commit(t.Context(), txn)
		require.NoError(t, err)
	}
}

var (
	clock     = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?`)
	example   = regexp.MustCompile(`\(e\.g\. \d{4}-\d\d-\d\dT\d\d:\d\d`)
	version   = regexp.MustCompile(`patronictl version \S+`)
	errorLine = regexp.MustCompile(`(?m)^Error: .*$`)
)

func (e *cliComparison) run(t *testing.T, program int, c cliCase) (r result) {
	t.Helper()
	store, err := etcd.Open(t.Context(), etcd.Config{Hosts: []string{e.addr}, Prefix: "/service/" + c.Scope})
	require.NoError(t, err)
	defer func() { _ = store.Close() }()
	e.reset(t, store, c.Scope)
	e.api.setResponses(c.Answers)
	args := slices.Clone(c.Args)
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "DIR", e.dir)
	}
	for name, text := range c.Files {
		require.NoError(t, os.WriteFile(filepath.Join(e.dir, name), []byte(text), 0o700))
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, e.programs[program], append([]string{"-c", e.file(t, c.Scope)}, args...)...)
	cmd.Stdin = strings.NewReader(c.Input)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + e.dir, "TZ=UTC", "LANG=C.UTF-8",
		"PGREGENT_CACHE=" + os.Getenv("PGREGENT_CACHE")}
	for _, v := range c.Env {
		cmd.Env = append(cmd.Env, strings.ReplaceAll(v, "DIR", e.dir))
	}
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err = cmd.Run()
	require.NoError(t, ctx.Err(), "%q did not exit: %s", c.Args, stderr.String())
	if cmd.ProcessState == nil {
		require.NoError(t, err)
	}
	tidy := strings.NewReplacer(e.api.addr, "API", e.dir, "DIR").Replace
	r.Code, r.Stderr = cmd.ProcessState.ExitCode(), tidy(errorLine.FindString(stderr.String()))
	r.Stdout = tidy(example.ReplaceAllString(clock.ReplaceAllString(version.ReplaceAllString(stdout.String(),
		"patronictl version X"), "TIME"), "(e.g. SOON"))
	r.Requests = e.api.requests()
	snap, err := store.Read(t.Context())
	require.NoError(t, err)
	r.Changed = map[string]string{}
	maps.Copy(r.Changed, e.keys[c.Scope])
	for k := range r.Changed {
		r.Changed[k] = ""
	}
	for _, it := range snap.Items {
		if it.Key == "config_author" { // patronictl does not record the author of a change
			continue
		}
		if r.Changed[it.Key] = tidy(string(it.Value)); r.Changed[it.Key] == e.keys[c.Scope][it.Key] {
			delete(r.Changed, it.Key)
			continue
		}
		r.Changed[it.Key] = sorted(r.Changed[it.Key])
	}
	if len(r.Changed) == 0 {
		r.Changed = nil
	}
	if c.Own != "" {
		r = result{Code: r.Code}
	}
	return r
}

// sorted normalizes JSON text by sorting its object keys.
func sorted(text string) string {
	var v any
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if d.Decode(&v) != nil {
		return text
	}
	b, err := json.Marshal(v)
	if err != nil {
		return text
	}
	return string(b)
}

// fakeAPI stands in for the REST API of all members. It returns canned responses and records the requests.
type fakeAPI struct {
	addr      string
	mu        sync.Mutex
	responses map[string]string // for example "POST /restart": "503 message"
	seen      []string
}

func newFakeAPI(t *testing.T) *fakeAPI {
	a := &fakeAPI{}
	s := httptest.NewServer(a)
	t.Cleanup(s.Close)
	a.addr = s.Listener.Addr().String()
	return a
}

func (a *fakeAPI) setResponses(responses map[string]string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.responses, a.seen = maps.Clone(responses), nil
}

func (a *fakeAPI) requests() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.seen)
}

// ServeHTTP implements http.Handler.
func (a *fakeAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var parsed any
	if json.Unmarshal(body, &parsed) == nil {
		body, _ = json.Marshal(parsed)
	}
	user, password, _ := r.BasicAuth()
	question := r.Method + " " + r.URL.Path
	a.mu.Lock()
	a.seen = append(a.seen, fmt.Sprintf("%s %s by %s:%s", question, body, user, password))
	text, ok := a.responses[question]
	a.mu.Unlock()
	if !ok {
		text = "404 not recorded"
	}
	var code int
	_, _ = fmt.Sscan(text, &code)
	w.WriteHeader(code)
	_, _ = io.WriteString(w, text[4:])
}
