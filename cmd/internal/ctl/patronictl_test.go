package ctl_test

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
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/cmd/internal/ctl"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/testing/ctlcompare"
)

// recorded is an invocation of the real patronictl on the keys in testdata/clusters.yml, with its result.
// TestSameAsPatronictl in test/e2e/operate records and verifies these.
type recorded struct {
	Scope   string
	Args    []string
	Input   string
	Answers map[string]string // REST API responses, keyed by method and path
	Files   map[string]string
	Env     []string
	Own     string // why pgregent deliberately differs; the exit status must still match
	Want    result
}

type result struct {
	Code           int
	Stdout, Stderr string
	Requests       []string
	Changed        map[string]string
}

// TestPatronictl checks that, when invoked as patronictl, pgregent prints, prompts and writes as the real one does.
func TestPatronictl(t *testing.T) {
	keys := map[string]map[string]string{}
	b, err := os.ReadFile("testdata/clusters.yml")
	require.NoError(t, err)
	require.NoError(t, yaml.Unmarshal(b, &keys))
	b, err = os.ReadFile("testdata/patronictl.jsonl")
	require.NoError(t, err)
	t.Setenv("TZ", "UTC")
	local := time.Local
	time.Local = time.UTC
	defer func() { time.Local = local }()
	n := 0
	for line := range bytes.Lines(b) {
		var c recorded
		require.NoError(t, json.Unmarshal(line, &c))
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			got := play(t, c, keys)
			if c.Own != "" {
				require.Equal(t, c.Want.Code, got.Code, "patronictl %q", c.Args)
				return
			}
			ctlcompare.RequireSameOutput(t, c.Scope, c.Args, c.Want.Stdout, got.Stdout)
			got.Stdout = c.Want.Stdout
			require.Equal(t, c.Want, got, "patronictl %q", c.Args)
		})
		n++
	}
	require.Greater(t, n, 250)
}

// play replays an invocation against an in-memory DCS.
func play(t *testing.T, c recorded, clusters map[string]map[string]string) (r result) {
	t.Helper()
	dir := t.TempDir()
	var wg sync.Mutex // members are queried concurrently
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		wg.Lock()
		defer wg.Unlock()
		serveRecorded(w, q, c.Answers, &r)
	}))
	defer api.Close()
	addr := api.Listener.Addr().String()
	server := memory.NewServer(dcs.Boottime())
	for scope := range clusters {
		if scope != c.Scope && !slices.Contains(c.Args, scope) {
			continue
		}
		var txn dcs.Txn
		for k, v := range clusters[scope] {
			txn.Then = append(txn.Then, dcs.Put(k, []byte(strings.ReplaceAll(v, "API", addr))))
		}
		if len(txn.Then) > 0 {
			_, err := server.Open("/service/"+scope).Commit(t.Context(), txn)
			require.NoError(t, err)
		}
	}
	input, output, err := os.Pipe() // a pipe keeps the editor from consuming the answers to prompts
	require.NoError(t, err)
	_, err = output.WriteString(c.Input)
	require.NoError(t, err)
	require.NoError(t, output.Close())
	defer func() { _ = input.Close() }()
	file := filepath.Join(dir, "ctl.yml")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "scope: %q\nname: tool\netcd3: {host: nowhere}\n", c.Scope),
		0o600))
	for name, text := range c.Files {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700))
	}
	into := func(all []string) (out []string) {
		for _, a := range all {
			out = append(out, strings.ReplaceAll(a, "DIR", dir))
		}
		return out
	}
	var stdout, stderr bytes.Buffer
	root := ctl.Patronictl(ctl.Env{
		In: input, Out: &stdout, Err: &stderr, Environ: append(into(c.Env), "PATH="+os.Getenv("PATH"), "HOME="+dir),
		AdminConfig: func(f *config.Config) (admin.Config, error) {
			open := func(context.Context) (dcs.Store, error) { return server.Open("/service/" + f.Scope), nil }
			return admin.Config{Cluster: f.Scope, Username: "op", Password: "secret", OpenDCS: open}, nil
		},
	})
	root.SetOut(&stdout)
	root.SetErr(&stderr)
	root.SetArgs(append([]string{"-c", file}, into(c.Args)...))
	if err := root.ExecuteContext(t.Context()); err != nil {
		r.Code = ctl.ExitCode(err)
		r.Stderr = "Error: " + err.Error()
	}
	if c.Want.Stderr == "" { // patronictl logs the error or prints "Aborted!"
		r.Stderr = ""
	}
	tidy := strings.NewReplacer(addr, "API", dir, "DIR").Replace
	r.Stderr, r.Stdout = tidy(r.Stderr), tidy(plain(stdout.String()))
	r.Changed = changed(t, server.Open("/service/"+c.Scope), clusters[c.Scope], tidy)
	return r
}

func serveRecorded(w http.ResponseWriter, q *http.Request, statuses map[string]string, r *result) {
	body, _ := io.ReadAll(q.Body)
	user, password, _ := q.BasicAuth()
	question := q.Method + " " + q.URL.Path
	r.Requests = append(r.Requests, fmt.Sprintf("%s %s by %s:%s", question, sorted(string(body)), user, password))
	text, ok := statuses[question]
	if !ok {
		text = "404 not recorded"
	}
	var code int
	_, _ = fmt.Sscan(text, &code)
	w.WriteHeader(code)
	_, _ = io.WriteString(w, text[4:])
}

// plain removes the parts of the output that vary between runs.
func plain(text string) string {
	for _, p := range [][2]string{
		{`patronictl version \S+`, "patronictl version X"}, {`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?`, "TIME"},
		{`\(e\.g\. \d{4}-\d\d-\d\dT\d\d:\d\d`, "(e.g. SOON"},
	} {
		text = regexp.MustCompile(p[0]).ReplaceAllString(text, p[1])
	}
	return text
}

// changed returns the keys that differ from before. A deleted key has an empty value.
func changed(t *testing.T, store dcs.Store, before map[string]string, tidy func(string) string) map[string]string {
	t.Helper()
	snap, err := store.Read(t.Context())
	require.NoError(t, err)
	after := map[string]string{}
	for _, it := range snap.Items {
		after[it.Key] = tidy(string(it.Value))
	}
	delete(after, "config_author") // patronictl does not record the author of a change
	out := map[string]string{}
	for k := range before {
		if _, ok := after[k]; !ok {
			out[k] = ""
		}
	}
	maps.DeleteFunc(after, func(k, v string) bool { return v == before[k] })
	for k, v := range after {
		out[k] = sorted(v)
	}
	if len(out) == 0 {
		return nil
	}
	return out
}

// sorted returns a JSON value with its keys sorted, for comparison.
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
