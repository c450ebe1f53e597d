package rest

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/diagnose/overview"
	"github.com/pgregent/pgregent/internal/format/pyvalue"
)

// Limits for the event streams of the web UI.
const (
	maxViewers          = 100
	uiPollInterval      = time.Second      // between two polls of the cluster
	uiKeepaliveInterval = 5 * time.Second  // longest gap between messages; the page times out after three times that
	overviewTimeout     = 8 * time.Second  // for computing an Overview
	uiStreamMaxLifetime = 10 * time.Minute // drops dead clients; a browser reconnects
)

// uiStreams holds the state that all UI streams share.
type uiStreams struct {
	viewerCount  atomic.Int32
	mu           sync.Mutex
	lastSnapshot *uiSnapshot          // nil without viewers
	history      *uiLeadershipHistory // the latest history; nil without viewers
	ctx          context.Context
	cancel       context.CancelFunc // called when the server shuts down
}

// uiSnapshot is an Overview encoded as server-sent events.
type uiSnapshot struct {
	createdAt     time.Time
	overviewEvent []byte
	history       *uiLeadershipHistory // a separate event, because it is large and rarely changes; nil if unknown
	fingerprint   string               // changes whenever the visible content does
}

// uiLeadershipHistory holds past leaderships and outages. It excludes the newest outage, whose description may change
// with every poll.
type uiLeadershipHistory struct {
	Leaderships []incident.Leadership `json:"leaderships"`
	Outages     []incident.Outage     `json:"outages"`

	contentHash string // hash of the content
}

// writeJSON streams p as JSON. The text is large and rarely needed, so it is neither cached nor built in memory.
func (p *uiLeadershipHistory) writeJSON(to io.Writer) error {
	b := bufio.NewWriter(to)
	_, _ = b.WriteString(`{"leaderships":[`) // Flush reports any error
	if err := writeJSONElements(b, p.Leaderships); err != nil {
		return err
	}
	_, _ = b.WriteString(`],"outages":[`)
	if err := writeJSONElements(b, p.Outages); err != nil {
		return err
	}
	_, _ = b.WriteString("]}")
	return b.Flush()
}

func writeJSONElements[T any](b *bufio.Writer, all []T) error {
	for i := range all {
		text, err := pyvalue.EncodeJSON(&all[i])
		if err != nil {
			return err
		}
		if i > 0 {
			_ = b.WriteByte(',')
		}
		_, _ = b.Write(text)
	}
	return nil
}

// writeEvent writes p as a server-sent event.
func (p *uiLeadershipHistory) writeEvent(to io.Writer) {
	_, _ = fmt.Fprintf(to, "id: %s\nevent: history\ndata: ", p.contentHash) // the caller's Flush detects a disconnect
	_ = p.writeJSON(to)
	_, _ = io.WriteString(to, "\n\n")
}

// currentSnapshot returns the latest view. If it is stale, the first caller refreshes it while the others wait.
func (v *uiStreams) currentSnapshot(ctx context.Context, n Node) *uiSnapshot {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.lastSnapshot != nil && time.Since(v.lastSnapshot.createdAt) < uiPollInterval*9/10 {
		return v.lastSnapshot
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), overviewTimeout)
	defer cancel()
	o, err := n.Overview(ctx)
	if err == nil {
		v.lastSnapshot, err = v.newSnapshot(o)
	}
	if err != nil {
		text, _ := pyvalue.EncodeJSON(err.Error())
		v.lastSnapshot = &uiSnapshot{overviewEvent: formatServerSentEvent("unavailable", text), fingerprint: err.Error()}
	}
	v.lastSnapshot.createdAt = time.Now()
	return v.lastSnapshot
}

func (v *uiStreams) newSnapshot(o overview.Overview) (*uiSnapshot, error) {
	newest := min(1, len(o.Outages))
	next := &uiLeadershipHistory{Leaderships: o.Leaderships, Outages: o.Outages[newest:]}
	if v.history.equal(next) {
		next.contentHash = v.history.contentHash
	} else {
		content := sha256.New()
		if err := next.writeJSON(content); err != nil {
			return nil, err
		}
		next.contentHash = hex.EncodeToString(content.Sum(nil)[:8])
	}
	v.history = next
	o.Leaderships, o.Outages = nil, o.Outages[:newest]
	now, err := pyvalue.EncodeJSON(o)
	if err != nil {
		return nil, err
	}
	o.At, o.Members = time.Time{}, slices.Clone(o.Members)
	for i := range o.Members {
		o.Members[i].LeaseLeft = 0
	}
	stable, err := pyvalue.EncodeJSON(o)
	return &uiSnapshot{overviewEvent: formatServerSentEvent("overview", now), history: v.history,
		fingerprint: contentHash(stable) + v.history.contentHash}, err
}

// equal reports whether p and next have the same content.
func (p *uiLeadershipHistory) equal(next *uiLeadershipHistory) bool {
	return p != nil && slices.Equal(p.Leaderships, next.Leaderships) && reflect.DeepEqual(p.Outages, next.Outages)
}

// removeViewer unregisters a viewer and frees the cached state after the last one.
func (v *uiStreams) removeViewer() {
	if v.viewerCount.Add(-1) == 0 {
		v.mu.Lock()
		v.lastSnapshot, v.history = nil, nil
		v.mu.Unlock()
	}
}

func contentHash(b []byte) string {
	s := sha256.Sum256(b)
	return hex.EncodeToString(s[:8])
}

// formatServerSentEvent formats a server-sent event. The data must not contain line breaks, which holds for compact
// JSON.
func formatServerSentEvent(name string, data []byte) []byte {
	return bytes.Join([][]byte{[]byte("event: " + name + "\ndata: "), data, []byte("\n\n")}, nil)
}

// streamUIEvents streams the page's data: the full state first, then changes, with periodic keepalives.
func (a *API) streamUIEvents(x *exchange) *textResponse {
	defer a.uiStreams.removeViewer()
	if a.uiStreams.viewerCount.Add(1) > maxViewers {
		return &textResponse{http.StatusServiceUnavailable, "too many status page viewers; open the page of another member"}
	}
	c := x.beginEventStream()
	tick, lifetime := time.Tick(uiPollInterval), time.After(uiStreamMaxLifetime)
	seen, lastID := uiSnapshot{}, x.req.Header.Get("Last-Event-ID")
	for a.settings.Load() == x.settings { // after a reconfiguration the viewer must authenticate again
		v := a.uiStreams.currentSnapshot(x.req.Context(), a.node)
		if v.fingerprint != seen.fingerprint || v.createdAt.Sub(seen.createdAt) >= uiKeepaliveInterval {
			_ = c.SetWriteDeadline(time.Now().Add(responseTimeout))
			if v.history != nil && v.history.contentHash != lastID {
				v.history.writeEvent(x.w)
				lastID = v.history.contentHash
			}
			_, _ = x.w.Write(v.overviewEvent)
			if c.Flush() != nil {
				return nil
			}
			seen.createdAt, seen.fingerprint = v.createdAt, v.fingerprint
		}
		select {
		case <-tick:
		case <-lifetime:
			return nil
		case <-x.req.Context().Done():
			return nil
		case <-a.uiStreams.ctx.Done():
			return nil
		}
	}
	return nil
}
