package rest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
)

// DCSSnapshot is a member's last snapshot of the DCS, for clients that cannot reach the DCS themselves.
type DCSSnapshot struct {
	By string    `json:"by"` // the reporting member
	At time.Time `json:"at"`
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

// serveSnapshot handles GET /store.
func serveSnapshot(_ *API, x *exchange) *textResponse {
	r := x.report
	if r.ClusterAt.IsZero() {
		return &textResponse{http.StatusServiceUnavailable, "this member has not read the DCS yet"}
	}
	s := DCSSnapshot{By: r.Name, At: r.ClusterAt, Stale: !r.ClusterFresh, Error: r.StoreError}
	for _, it := range r.Snapshot.Items {
		value := it.Value
		switch {
		case it.Key == lease.KeyLease:
			value = redactNonce(value)
		case x.maySeeSecrets():
		case it.Key == cluster.KeyConfigAuthor: // user names, and digests of the unredacted configuration
			continue
		case it.Key == cluster.KeyConfig:
			value = []byte(cluster.Redacted) // secrets cannot be located in invalid JSON
			if raw, err := parseObject(it.Value); err == nil {
				value = x.visibleConfig(raw)
			}
		default:
			value = []byte(cluster.RedactURLs(string(value)))
		}
		s.Keys = append(s.Keys, DCSKey{Key: it.Key, Value: string(value), Version: it.Version, Session: it.Session})
	}
	return x.writeJSON(s)
}

// redactNonce hides the holder's nonce in a lease record.
func redactNonce(record []byte) []byte {
	r, err := lease.ParseRecord(record)
	if err != nil || r.Nonce == "" {
		return record
	}
	r.Nonce = "hidden"
	if b, err := json.Marshal(r); err == nil {
		return b
	}
	return nil
}

// DCSSnapshot fetches a member's last snapshot of the DCS.
func (c *Client) DCSSnapshot(ctx context.Context, apiURL string) (s DCSSnapshot, err error) {
	u, err := api.EndpointURL(apiURL, "/store")
	if err != nil {
		return s, err
	}
	text, code, err := c.do(ctx, http.MethodGet, u, nil, maxLargeResponseSize)
	if err == nil && (code != http.StatusOK || json.Unmarshal([]byte(text), &s) != nil) {
		err = fmt.Errorf("rest: %s: unexpected response to DCS snapshot request: %d %s", u, code, truncate(text))
	}
	return s, err
}
