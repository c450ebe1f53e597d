package samefile

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// recordBarmanRequests runs a patroni_barman command against a stand-in for pg-backup-api, whose operations end with the
// given status. It returns the requests.
func recordBarmanRequests(t *testing.T, command, environ []string, status string) (requests []string, result programResult) {
	var mu sync.Mutex
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body map[string]any
		_ = json.NewDecoder(r.Body).Decode(&body) // a GET has none
		mu.Lock()
		defer mu.Unlock()
		requests = append(requests, fmt.Sprint(r.Method, " ", r.URL, " ", r.Header.Get("Content-Type"), " ", body))
		switch {
		case r.URL.Path == "/status":
			_, _ = io.WriteString(w, `"OK"`)
		case r.Method == http.MethodPost:
			w.WriteHeader(http.StatusAccepted)
			_, _ = io.WriteString(w, `{"operation_id": "20261226T080000"}`)
		default:
			_, _ = fmt.Fprintf(w, `{"status": %q}`, status)
		}
	}))
	result = runProgram(t, command[0], environ, strings.Fields(strings.ReplaceAll(strings.Join(command[1:], " "), "<URL>", api.URL))...)
	api.Close() // waits for the handlers
	return requests, result
}

// TestBarmanClient checks that pgregent, invoked as patroni_barman, sends the same requests as Patroni's script.
func TestBarmanClient(t *testing.T) {
	rig.PatroniPath(t, "patroni")
	root := os.Getenv("PGREGENT_PATRONI")
	environ := []string{"PYTHONDONTWRITEBYTECODE=1", "PYTHONPATH=" + filepath.Join(root, "usr/lib/python3/dist-packages")}
	ours := link(t, "patroni_barman")
	const (
		restore      = "recover --barman-server=demo --ssh-command=ssh "
		configSwitch = "config-switch --barman-server demo "
	)
	for _, c := range []struct {
		args, status string
		requests     int
	}{
		{restore + "--no_leader=True --scope=demo --role=replica --connstring= --datadir=/srv/pg", "DONE", 3},
		{restore + "--backup-id 20261225T000000 --data-directory /srv/pg --loop-wait 1", "FAILED", 3},
		{configSwitch + "--barman-model pg2 --switch-when promoted on_role_change primary demo", "DONE", 3},
		{configSwitch + "--reset --switch-when demoted on_role_change replica demo", "DONE", 3},
		{configSwitch + "--reset --switch-when promoted on_role_change replica demo", "DONE", 0},
	} {
		args := "--api-url <URL> " + c.args
		want, _ := recordBarmanRequests(t, []string{"/usr/bin/python3", filepath.Join(root, "usr/bin/patroni_barman"), args}, environ, c.status)
		got, result := recordBarmanRequests(t, []string{ours, args}, nil, c.status)
		require.Len(t, got, c.requests, "%s: %s", c.args, result.stderr)
		require.Equal(t, c.status == "DONE", result.status == 0, c.args)
		if c.requests == 0 {
			require.Len(t, want, 1, "Patroni only checks that the API is available")
			continue
		}
		require.Equal(t, want, got, c.args)
	}
}
