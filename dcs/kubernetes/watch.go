package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

const (
	// How long the server keeps a stream open. With HTTP/2, pings check the connection, so a stream can last as long as
	// Kubernetes allows. Otherwise a dead stream is detected only when it fails to end on time.
	streamDuration      = 20 * time.Second
	http2StreamDuration = 30 * time.Minute
	streamGrace         = 4 * time.Second // additional time for a stream to end
	// recheckDelay is slightly longer than the lag that hedged.Watches tolerates.
	recheckDelay       = 2100 * time.Millisecond
	leaderPollInterval = time.Second // for a Patroni leader, whose expiry causes no event
)

// Watch implements dcs.Store. It does not wait for the server; a notification is sent once the watch is established.
func (s *Store) Watch(ctx context.Context, keys ...string) (<-chan struct{}, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if s.ctx.Err() != nil {
		return nil, dcs.ErrClosed
	}
	t := &target{keys: make(map[string]bool), ch: make(chan struct{}, 1)}
	for _, k := range keys {
		t.keys[s.keyPrefix+k] = true
	}
	s.follow(ctx, t)
	return t.ch, nil
}

// compare detects watches that lag behind a Read, now and again after recheckDelay. It sends no request.
func (s *Store) compare(read *view) {
	if s.behind(read.newest) {
		time.AfterFunc(recheckDelay, func() { s.behind(read.newest) })
	}
}

func (s *Store) behind(newest int64) (lagging bool) {
	s.watches.Compare(func(f *follower) (seen int64, behind bool) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.view != nil {
			seen = f.view.newest
		}
		behind = seen != 0 && newest > seen
		lagging = lagging || behind
		return seen, behind
	})
	return lagging
}

// event is an event of a watch stream.
type event struct {
	Type   string `json:"type"`
	Object object `json:"object"`
	pod    bool
}

// apply returns the view after an event.
func (s *Store) apply(c *view, ev event) (*view, error) {
	version, podsVersion := ev.Object.Metadata.Version, c.podsVersion
	if ev.pod {
		version, podsVersion = c.version, version
	}
	next, err := s.applied(c, ev)
	if err == nil {
		next.version, next.podsVersion = version, podsVersion
	}
	return next, err
}

func (s *Store) applied(c *view, ev event) (*view, error) {
	if ev.Type == "BOOKMARK" { // no change up to this version
		same := *c
		return &same, nil
	}
	objects, pods := maps.Clone(c.objects), maps.Clone(c.pods)
	name := ev.Object.Metadata.Name
	all := pods
	if !ev.pod {
		all = objects
		i := slices.IndexFunc(parts(), func(part string) bool { return s.name(part) == name })
		if i < 0 {
			same := *c
			return &same, nil
		}
		name = parts()[i]
	}
	if ev.Type == "DELETED" {
		delete(all, name)
	} else {
		all[name] = ev.Object
	}
	next, err := s.view(slices.Collect(maps.Values(objects)), slices.Collect(maps.Values(pods)))
	if err == nil && ev.Type == "DELETED" && !ev.pod {
		next.newest = max(next.newest, ev.Object.number())
	}
	return next, err
}

// tail forwards the events for one kind of object after version. It reopens a stream that ends normally, and returns
// when one fails.
func (s *Store) tail(ctx context.Context, e *endpoint, kind, version string, events chan<- event) error {
	for {
		next, err := s.stream(ctx, e, kind, version, events)
		if err != nil {
			return err
		}
		version = next
	}
}

// stream runs one stream for tail and returns the last version received.
func (s *Store) stream(ctx context.Context, e *endpoint, kind, version string, events chan<- event) (string, error) {
	last := streamDuration
	if e.checked.Load() {
		last = http2StreamDuration
	}
	ctx, cancel := context.WithTimeout(ctx, last+streamGrace)
	defer cancel()
	query := s.config.selector()
	query.Set("watch", "true")
	query.Set("allowWatchBookmarks", "true")
	query.Set("resourceVersion", version)
	query.Set("timeoutSeconds", strconv.Itoa(int(last/time.Second)))
	e.waitIfThrottled(ctx)
	resp, err := s.send(ctx, s.pool.streams, e, request{method: http.MethodGet, path: kind, query: query})
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	e.checked.Store(resp.ProtoMajor == 2)
	if resp.StatusCode != http.StatusOK {
		var a response
		err := json.NewDecoder(resp.Body).Decode(&a)
		_, err = classifyResponse(e, resp, a, err)
		return "", err
	}
	for d := json.NewDecoder(resp.Body); ; {
		ev := event{pod: kind == "pods"}
		switch err := d.Decode(&ev); {
		case errors.Is(err, io.EOF):
			return version, nil
		case err != nil:
			return "", err
		case ev.Type == "ERROR": // such as 410 Gone, if this version has been compacted
			return "", fmt.Errorf("the server closed the stream with an error after version %s", version)
		}
		version = ev.Object.Metadata.Version
		select {
		case events <- ev:
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}
