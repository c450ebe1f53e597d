package rest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/format/redact"
	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/ops"
)

// DCSSnapshot is a member's last snapshot of the DCS, for clients that cannot reach the DCS themselves.
type DCSSnapshot struct {
	By    string    `json:"by"`    // the reporting member
	Scope string    `json:"scope"` // its cluster
	At    time.Time `json:"at"`
	// Stale reports whether the snapshot is stale because the member has since been unable to read the DCS.
	Stale bool `json:"stale"`
	// Error is the error of the last read, which may be a rejection rather than an outage. It is empty if the read
	// succeeded.
	Error string   `json:"error,omitempty"`
	Keys  []DCSKey `json:"keys"`
}

// DCSKey is one key of the snapshot.
type DCSKey struct {
	Key     string      `json:"key"`
	Value   string      `json:"value"`
	Version dcs.Version `json:"version"`
	Session string      `json:"session,omitempty"`
}

// Snapshot converts s to the result of a DCS read.
func (s DCSSnapshot) Snapshot() (snap dcs.Snapshot) {
	for _, k := range s.Keys {
		snap.Items = append(snap.Items, dcs.Item{Key: k.Key, Value: []byte(k.Value), Version: k.Version,
			Session: k.Session})
	}
	return snap
}

// serveSnapshot handles GET /store, which returns the cluster's keys to clients that cannot reach the DCS.
func serveSnapshot(a *API, x *exchange) *textResponse {
	r := x.report
	s := DCSSnapshot{By: r.Name, Scope: r.Scope, At: r.ClusterAt, Stale: !r.ClusterFresh, Error: r.StoreError}
	items := r.Snapshot.Items
	switch {
	case x.query().Has("fresh"):
		state, err := ops.Read(x.req.Context(), a.node)
		if err != nil {
			return x.refuseWithCode(http.StatusServiceUnavailable, err)
		}
		s = DCSSnapshot{By: r.Name, Scope: r.Scope, At: time.Now()}
		items = state.Snapshot.Items
	case r.ClusterAt.IsZero():
		return &textResponse{http.StatusServiceUnavailable, "this member has not read the DCS yet"}
	}
	for _, it := range items {
		value := it.Value
		switch {
		case it.Key == lease.KeyLease:
			value = redactNonce(value)
		case x.maySeeSecrets():
		case it.Key == cluster.KeyConfigAuthor: // user names, and digests of the unredacted configuration
			continue
		case it.Key == cluster.KeyConfig:
			value = []byte(redact.Placeholder) // secrets cannot be located in invalid JSON
			if raw, err := parseObject(it.Value); err == nil {
				value = x.configVisibleToCaller(raw)
			}
		default:
			value = []byte(redact.URLs(string(withoutAuthor(value))))
		}
		s.Keys = append(s.Keys, DCSKey{Key: it.Key, Value: string(value), Version: it.Version, Session: it.Session})
	}
	return x.writeJSON(s)
}

// withoutAuthor removes the author from the record of an operation, because it names a user of the API. It returns any other
// value unchanged.
func withoutAuthor(value []byte) []byte {
	var fields map[string]json.RawMessage
	if json.Unmarshal(value, &fields) != nil || fields["author"] == nil {
		return value
	}
	delete(fields, "author")
	redacted, _ := json.Marshal(fields) // The fields have just been parsed.
	return redacted
}

// redactNonce hides the holder's nonce in a lease record.
func redactNonce(record []byte) []byte {
	r, err := lease.ParseRecord(record)
	if unsupported, ok := errors.AsType[*versioned.UnsupportedError](err); ok { // Any field of another format may hold the nonce.
		return []byte(`{"format":` + cmp.Or(unsupported.Found, "0") + `}`)
	}
	if err != nil || r.Nonce == "" {
		return record
	}
	r.Nonce = "hidden"
	if b, err := r.Encode(); err == nil {
		return b
	}
	return nil
}

// CachedDCSSnapshot fetches a member's last snapshot of the DCS.
func (c *Client) CachedDCSSnapshot(ctx context.Context, apiURL string) (DCSSnapshot, error) {
	return c.fetchSnapshot(ctx, apiURL, "")
}

// ReadDCS has a member read the DCS, and returns the result.
func (c *Client) ReadDCS(ctx context.Context, apiURL string) (DCSSnapshot, error) {
	return c.fetchSnapshot(ctx, apiURL, "?fresh")
}

func (c *Client) fetchSnapshot(ctx context.Context, apiURL, query string) (s DCSSnapshot, err error) {
	u, r, err := c.get(ctx, apiURL, "/store", query)
	if err == nil && (r.Code != http.StatusOK || json.Unmarshal([]byte(r.Text), &s) != nil) {
		err = &ResponseError{URL: u, Code: r.Code, Text: r.Text, Result: r.Result}
	}
	return s, err
}
