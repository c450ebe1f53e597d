package barman

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// scriptedAPI responds to the request that creates an operation with created, and to status requests with statuses, of
// which the last one repeats. An empty response is a broken connection.
type scriptedAPI struct {
	created  string
	statuses []string
	posts    int
}

func (a *scriptedAPI) RoundTrip(req *http.Request) (*http.Response, error) {
	body := `"OK"`
	switch {
	case req.Method == http.MethodPost:
		a.posts++
		body = a.created
	case strings.HasSuffix(req.URL.Path, "/operations/42"):
		body = a.statuses[0]
		if len(a.statuses) > 1 {
			a.statuses = a.statuses[1:]
		}
	}
	if body == "" {
		return nil, io.ErrUnexpectedEOF
	}
	w := httptest.NewRecorder()
	_, _ = w.WriteString(body)
	return w.Result(), nil
}

// TestFaults checks that an operation is started once, and that it is not abandoned because its status is unknown for a
// while.
func TestFaults(t *testing.T) {
	const (
		created = `{"operation_id":"42"}`
		running = `{"status":"IN_PROGRESS"}`
	)
	for name, c := range map[string]struct {
		api     scriptedAPI
		wantErr string
		elapsed time.Duration
	}{
		"outage":        {scriptedAPI{created: created, statuses: []string{running, "", "<html>", "{}", `{"status":"DONE"}`}}, "", 4 * time.Minute},
		"failed":        {scriptedAPI{created: created, statuses: []string{`{"status":"FAILED"}`}}, "demo/output/42.json", 0},
		"long outage":   {scriptedAPI{created: created, statuses: []string{running, running, ""}}, "may still be running", time.Minute + unknownStatusTimeout},
		"lost response": {scriptedAPI{}, "unexpected EOF", 0},
		"no ID":         {scriptedAPI{created: "{}"}, "no operation_id", 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				api, err := newClient(options{apiURL: "http://barman", maxRetries: 5}, slog.New(slog.DiscardHandler))
				require.NoError(t, err)
				api.http.Transport = &c.api
				began := time.Now()
				err = api.run(t.Context(), "demo", map[string]any{"type": "recovery"}, time.Minute)
				if c.wantErr == "" {
					require.NoError(t, err)
				} else {
					require.ErrorContains(t, err, c.wantErr)
				}
				require.Equal(t, 1, c.api.posts)
				require.Equal(t, c.elapsed, time.Since(began))
			})
		})
	}
}

func TestInvalidCommandLines(t *testing.T) {
	const common = "--api-url http://barman --barman-server demo "
	for args, want := range map[string]string{
		"":                              "a command is required",
		"recover --datadir=/d":          "--api-url is required",
		common + "recover --datadir=/d": "--ssh-command is required",
		common + "config-switch on_role_change primary demo":                             "exactly one of",
		common + "config-switch --reset --switch-when never on_role_change primary demo": "--switch-when",
	} {
		c := Command()
		c.SetArgs(strings.Fields(args))
		require.ErrorContains(t, c.Execute(), want, args)
	}
}
