//go:build linux

package sessions

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"

	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

const (
	minifluxDriver = "miniflux"
	// minifluxURL is Miniflux's default address. It is free, because an application machine has a network namespace.
	minifluxURL      = "http://127.0.0.1:8080"
	minifluxPassword = "secret-enough"
	// minifluxCommitsSQL selects the program, the client and the number of each request that Miniflux has stored.
	minifluxCommitsSQL = "SELECT parts[1]::int, parts[2]::int, parts[3]::int FROM entries, string_to_array(title, ' ') parts"
)

// minifluxServer returns the command for Miniflux. It migrates its database through the endpoint, too.
func minifluxServer(program string) func(endpoint) *exec.Cmd {
	return func(e endpoint) *exec.Cmd {
		return withEnv(exec.Command(program), "DATABASE_URL="+e.connInfo("miniflux"), "RUN_MIGRATIONS=1", "LOG_LEVEL=warning",
			"CREATE_ADMIN=1", "ADMIN_USERNAME=admin", "ADMIN_PASSWORD="+minifluxPassword)
	}
}

// minifluxUser is a client of Miniflux's HTTP API.
type minifluxUser struct {
	name   string
	apiKey string // without it, each request would have Miniflux hash the password
	feedID int
}

// minifluxClient never reuses a connection, because net/http would retry some requests on one.
var minifluxClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// call sends a request, and decodes the response into result. A body that is not a string is sent as JSON.
func (u *minifluxUser) call(ctx context.Context, method, path string, body, result any) error {
	var content io.Reader
	if text, ok := body.(string); ok {
		content = strings.NewReader(text)
	} else if body != nil {
		encoded, err := json.Marshal(body)
		if err != nil {
			return err
		}
		content = bytes.NewReader(encoded)
	}
	request, err := http.NewRequestWithContext(ctx, method, minifluxURL+path, content)
	if err != nil {
		return err
	}
	if u.apiKey == "" {
		request.SetBasicAuth(u.name, minifluxPassword)
	} else {
		request.Header.Set("X-Auth-Token", u.apiKey)
	}
	response, err := minifluxClient.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	case result == nil:
		return nil
	}
	return json.Unmarshal(text, result)
}

// newMinifluxUser creates a user with an API key and one feed. The feed is disabled, so Miniflux never fetches it.
func newMinifluxUser(ctx context.Context, name string) (*minifluxUser, error) {
	admin, u := &minifluxUser{name: "admin"}, &minifluxUser{name: name}
	if err := admin.call(ctx, "POST", "/v1/users", map[string]string{"username": name, "password": minifluxPassword}, nil); err != nil {
		return nil, err
	}
	var key struct{ Token string }
	if err := u.call(ctx, "POST", "/v1/api-keys", map[string]string{"description": "test"}, &key); err != nil {
		return nil, err
	}
	u.apiKey = key.Token
	opml := fmt.Sprintf(`<opml version="2.0"><body><outline text="%s" xmlUrl="%s/feed.xml"/></body></opml>`, name, minifluxURL)
	if err := u.call(ctx, "POST", "/v1/import", opml, nil); err != nil {
		return nil, err
	}
	var feeds []struct{ ID int }
	if err := u.call(ctx, "GET", "/v1/feeds", nil, &feeds); err != nil {
		return nil, err
	}
	if len(feeds) != 1 {
		return nil, fmt.Errorf("%s has %d feeds", name, len(feeds))
	}
	u.feedID = feeds[0].ID
	return u, u.call(ctx, "PUT", fmt.Sprint("/v1/feeds/", u.feedID), map[string]bool{"disabled": true}, nil)
}

// newMinifluxHandler returns a handler whose clients are users of Miniflux. A request adds an entry to the user's feed, stars it,
// and reads it back.
func newMinifluxHandler(ctx context.Context, program int) (handler, error) {
	if !initrig.Await(func() bool { return new(minifluxUser).call(ctx, "GET", "/healthcheck", nil, nil) == nil }) {
		return nil, errors.New("timed out waiting for Miniflux")
	}
	var users []*minifluxUser
	for client := range clientsPerProgram {
		u, err := newMinifluxUser(ctx, fmt.Sprintf("user-%d-%d", program, client))
		if err != nil {
			return nil, err
		}
		users = append(users, u)
	}
	return func(ctx context.Context, client, n int) (bool, error) {
		u, title := users[client], fmt.Sprint(program, client, n)
		var created struct{ ID int }
		err := u.call(ctx, "POST", fmt.Sprintf("/v1/feeds/%d/entries/import", u.feedID),
			map[string]string{"url": fmt.Sprint(minifluxURL, "/entry/", n), "title": title}, &created)
		if err != nil {
			return false, err
		}
		path := fmt.Sprint("/v1/entries/", created.ID)
		if err := u.call(ctx, "PUT", path+"/star", nil, nil); err != nil {
			return true, err
		}
		// This paces the load. Miniflux has no pause within its transactions, so client 0 would occupy a processor.
		rig.Sleep(ctx, sleepTime/4)
		var entry struct {
			Title   string
			Starred bool
			Feed    struct{ Title string }
		}
		if err := u.call(ctx, "GET", path, nil, &entry); err != nil {
			return true, err
		}
		return true, verify([]any{entry.Title, entry.Starred, entry.Feed.Title}, []any{title, true, u.name})
	}, nil
}
