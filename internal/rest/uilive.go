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

	"github.com/pgregent/pgregent/ha/events"
)

const eventStream = "text/event-stream"

// Limits for the event streams of the web UI.
const (
	maxViewers      = 100
	viewInterval    = time.Second      // between two polls of the cluster
	viewKeepalive   = 5 * time.Second  // longest gap between messages; the page times out after three times that
	viewTimeout     = 8 * time.Second  // for computing an Overview
	viewMaxLifetime = 10 * time.Minute // drops dead clients; a browser reconnects
)

// views holds the state that all UI streams share.
type views struct {
	viewers atomic.Int32
	mu      sync.Mutex
	last    *view      // nil without viewers
	history *uiHistory // the latest history; nil without viewers
	ctx     context.Context
	cancel  context.CancelFunc // called when the server shuts down
}

// view is an Overview encoded as server-sent events.
type view struct {
	at          time.Time
	now         []byte
	history     *uiHistory // a separate event, because it is large and rarely changes; nil if unknown
	fingerprint string     // changes whenever the visible content does
}

// uiHistory holds past leaderships and outages. It excludes the newest outage, whose description may change with every
// poll.
type uiHistory struct {
	Leaderships []events.Leadership `json:"leaderships"`
	Outages     []events.Outage     `json:"outages"`

	id string // hash of the content
}

// write streams p as JSON. The text is large and rarely needed, so it is neither cached nor built in memory.
func (p *uiHistory) write(to io.Writer) error {
	b := bufio.NewWriter(to)
	_, _ = b.WriteString(`{"leaderships":[`) // Flush reports any error
	if err := writeEach(b, p.Leaderships); err != nil {
		return err
	}
	_, _ = b.WriteString(`],"outages":[`)
	if err := writeEach(b, p.Outages); err != nil {
		return err
	}
	_, _ = b.WriteString("]}")
	return b.Flush()
}

func writeEach[T any](b *bufio.Writer, all []T) error {
	for i := range all {
		text, err := marshal(&all[i])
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
func (p *uiHistory) writeEvent(to io.Writer) {
	_, _ = fmt.Fprintf(to, "id: %s\nevent: history\ndata: ", p.id) // the caller's Flush detects a disconnect
	_ = p.write(to)
	_, _ = io.WriteString(to, "\n\n")
}

// current returns the latest view. If it is stale, the first caller refreshes it while the others wait.
func (v *views) current(ctx context.Context, n Node) *view {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.last != nil && time.Since(v.last.at) < viewInterval*9/10 {
		return v.last
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), viewTimeout)
	defer cancel()
	o, err := n.Overview(ctx)
	if err == nil {
		v.last, err = v.view(o)
	}
	if err != nil {
		text, _ := marshal(err.Error())
		v.last = &view{now: event("unavailable", text), fingerprint: err.Error()}
	}
	v.last.at = time.Now()
	return v.last
}

func (v *views) view(o Overview) (*view, error) {
	newest := min(1, len(o.Outages))
	next := &uiHistory{Leaderships: o.Leaderships, Outages: o.Outages[newest:]}
	if v.history.equal(next) {
		next.id = v.history.id
	} else {
		content := sha256.New()
		if err := next.write(content); err != nil {
			return nil, err
		}
		next.id = hex.EncodeToString(content.Sum(nil)[:8])
	}
	v.history = next
	o.Leaderships, o.Outages = nil, o.Outages[:newest]
	now, err := marshal(o)
	if err != nil {
		return nil, err
	}
	o.At, o.Members = time.Time{}, slices.Clone(o.Members)
	for i := range o.Members {
		o.Members[i].LeaseLeft = 0
	}
	stable, err := marshal(o)
	return &view{now: event("overview", now), history: v.history, fingerprint: sum(stable) + v.history.id}, err
}

// equal reports whether p and next have the same content.
func (p *uiHistory) equal(next *uiHistory) bool {
	return p != nil && slices.Equal(p.Leaderships, next.Leaderships) && reflect.DeepEqual(p.Outages, next.Outages)
}

// leave unregisters a viewer and frees the cached state after the last one.
func (v *views) leave() {
	if v.viewers.Add(-1) == 0 {
		v.mu.Lock()
		v.last, v.history = nil, nil
		v.mu.Unlock()
	}
}

func sum(b []byte) string {
	s := sha256.Sum256(b)
	return hex.EncodeToString(s[:8])
}

// event formats a server-sent event. The data must not contain line breaks, which holds for compact JSON.
func event(name string, data []byte) []byte {
	return bytes.Join([][]byte{[]byte("event: " + name + "\ndata: "), data, []byte("\n\n")}, nil)
}

// live streams the page's data: the full state first, then changes, with periodic keepalives.
func (a *API) live(x *exchange) *textResponse {
	defer a.views.leave()
	if a.views.viewers.Add(1) > maxViewers {
		return &textResponse{http.StatusServiceUnavailable, "too many status page viewers; open the page of another member"}
	}
	c := http.NewResponseController(x.w)
	h := x.w.Header()
	h.Set("Content-Type", eventStream)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no") // disable buffering in nginx
	x.code = http.StatusOK
	tick, lifetime := time.NewTicker(viewInterval), time.NewTimer(viewMaxLifetime)
	defer tick.Stop()
	defer lifetime.Stop()
	seen, lastID := view{}, x.req.Header.Get("Last-Event-ID")
	for a.settings.Load() == x.settings { // after a reconfiguration the viewer must authenticate again
		v := a.views.current(x.req.Context(), a.node)
		if v.fingerprint != seen.fingerprint || v.at.Sub(seen.at) >= viewKeepalive {
			_ = c.SetWriteDeadline(time.Now().Add(responseTimeout))
			if v.history != nil && v.history.id != lastID {
				v.history.writeEvent(x.w)
				lastID = v.history.id
			}
			_, _ = x.w.Write(v.now)
			if c.Flush() != nil {
				return nil
			}
			seen.at, seen.fingerprint = v.at, v.fingerprint
		}
		select {
		case <-tick.C:
		case <-lifetime.C:
			return nil
		case <-x.req.Context().Done():
			return nil
		case <-a.views.ctx.Done():
			return nil
		}
	}
	return nil
}
