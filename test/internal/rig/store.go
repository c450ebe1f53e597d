package rig

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Store is a real DCS under test. It provides the daemons' configuration, direct access to keys that bypasses the
// proxies, and fault injection for the servers.
type Store interface {
	// Section returns the configuration section that selects the DCS at addrs. If only is set, the daemon must not
	// discover other addresses, so that it cannot bypass a proxy.
	Section(addrs []string, only bool) string
	// Addrs returns the DCS addresses for daemon i.
	Addrs(i int) []string

	// Get reads a key of the cluster. It returns an error if the key does not exist.
	Get(key string) (Key, error)
	// Put writes a key of the cluster.
	Put(key, value string) error
	// Delete deletes a key of the cluster, if there is one.
	Delete(key string) error
	// EndSession expires the session that a key is bound to.
	EndSession(k Key) error

	// Requests returns the number of client requests served, or a number that grows with it.
	Requests() (float64, error)

	// Servers returns the number of servers. They are indexed from 0, followed by the daemons' local agents, if any.
	Servers() int
	// Agent returns the index of daemon i's local agent, or -1 if the DCS has no agents.
	Agent(i int) int
	// Leader returns the index of the DCS leader.
	Leader() int
	// Kill sends SIGKILL to a server.
	Kill(i int)
	// Restart restarts a running or killed server and waits until it is ready.
	Restart(i int)
	// Freeze suspends a server with SIGSTOP.
	Freeze(i int)
	// Thaw resumes a frozen server.
	Thaw(i int)
}

// Key is a cluster key as stored in the DCS.
type Key struct {
	Value   string
	Version uint64
	Session string // empty if not bound to a session
}

// StoreTypes returns the DCS types for Options.StoreType.
func StoreTypes() []string { return []string{"etcd", "consul", "zookeeper"} }

// newStore starts the DCS.
func newStore(t testing.TB, o Options, scope string) Store {
	t.Helper()
	prefix := "/service/" + scope + "/"
	switch o.StoreType {
	case "", "etcd":
		return newEtcd(t, o, prefix)
	case EmbeddedStore:
		return newEmbedded(t, o, prefix)
	case "consul":
		return newConsul(t, o, prefix)
	case "zookeeper":
		return newZooKeeper(t, o, prefix)
	case "kubernetes":
		return newKubernetes(t, o, scope)
	}
	require.FailNow(t, "unknown DCS "+o.StoreType, "expected one of %v", StoreTypes())
	return nil
}

// FreezeAll freezes every server.
func FreezeAll(s Store) {
	for i := range s.Servers() {
		s.Freeze(i)
	}
}

// ThawAll resumes every server.
func ThawAll(s Store) {
	for i := range s.Servers() {
		s.Thaw(i)
	}
}

var errKeyNotFound = errors.New("the key is absent")

var client = http.Client{Timeout: 5 * time.Second}

// requestJSON sends an HTTP request to a DCS and decodes the JSON response into reply, unless reply is nil.
func requestJSON(method, url string, request, reply any) error {
	return requestJSONWith(&client, method, url, request, reply)
}

func requestJSONWith(client *http.Client, method, url string, request, reply any) error {
	text, err := requestTextWith(client, method, url, request)
	if err != nil || reply == nil {
		return err
	}
	return json.Unmarshal(text, reply)
}

func requestText(method, url string, request any) ([]byte, error) {
	return requestTextWith(&client, method, url, request)
}

func requestTextWith(client *http.Client, method, url string, request any) ([]byte, error) {
	var body io.Reader
	switch r := request.(type) {
	case nil:
	case string:
		body = strings.NewReader(r)
	default:
		b, err := json.Marshal(request)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(b)
	}
	req, err := http.NewRequest(method, url, body)
	if err != nil {
		return nil, err
	}
	res, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = res.Body.Close() }()
	text, err := io.ReadAll(res.Body)
	switch {
	case err != nil:
		return nil, err
	case res.StatusCode == http.StatusNotFound:
		return nil, errKeyNotFound
	case res.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("%s %s: %s: %s", method, url, res.Status, text)
	}
	return text, nil
}

// sumSamples adds up the samples of a Prometheus text whose lines begin with prefix.
func sumSamples(text, prefix string) (total float64) {
	for line := range strings.Lines(text) {
		var value float64
		if i := strings.LastIndexByte(strings.TrimSpace(line), ' '); i > 0 && strings.HasPrefix(line, prefix) {
			if _, err := fmt.Sscan(line[i:], &value); err == nil {
				total += value
			}
		}
	}
	return total
}
