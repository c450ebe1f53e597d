package consul

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/consul/api"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
	"github.com/pgregent/pgregent/problem"
)

// Store is a dcs.Store on Consul. It is safe for concurrent use.
type Store struct {
	config Config
	prefix string // Config.Prefix without the leading '/', with a trailing '/'
	pool   *pool

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	minTTL  atomic.Int64 // the server's session_ttl_min, in nanoseconds
	watches hedged.Watches[*endpoint, *blockingQuery]
}

var _ dcs.Store = (*Store)(nil)

// Limits of Consul's default configuration. A transaction has at most 64 operations (128 in newer versions), and a put
// needs two. Its JSON encoding is limited to 512 KiB (txn_max_req_len), and base64 expands values by a third. The
// minimum session TTL is 10 s (session_ttl_min); a timer on the leader expires a session after twice its TTL.
const (
	maxOps   = 32
	maxValue = 256 << 10

	defaultSessionTTLMin = 10 * time.Second

	extraExpiryDelay = 3 * time.Second // in addition to the minimum TTL
)

// Open connects to Consul and reads the prefix once to detect wrong settings. It retries until ctx is done, or for
// Config.Timeout if ctx has no deadline, but returns configuration errors immediately. The error lists each address
// with its failure.
func Open(ctx context.Context, config Config) (*Store, error) {
	config, err := config.normalize()
	if err != nil {
		return nil, fmt.Errorf("consul: %w", err)
	}
	s, err := newStore(config)
	if err != nil {
		return nil, fmt.Errorf("consul: %w", err)
	}
	if _, err := s.Read(ctx); err != nil {
		_ = s.Close()
		return nil, fmt.Errorf("consul: cannot open the DCS at %s: %w", strings.Join(config.Addresses, ", "), hedged.ClassifyOpenError(err))
	}
	return s, nil
}

// newStore returns a Store without connecting. config must be normalized.
func newStore(config Config) (*Store, error) {
	p, err := newPool(config)
	if err != nil {
		return nil, err
	}
	s := &Store{config: config, prefix: config.Prefix[1:] + "/", pool: p}
	s.ctx, s.cancel = context.WithCancel(context.Background()) // canceled by Close, not by the context of Open
	s.watches = hedged.Watches[*endpoint, *blockingQuery]{Preferred: p.Preferred, Deprioritize: p.Deprioritize, Logger: config.Logger,
		Name: "consul", StoreContext: s.ctx}
	s.minTTL.Store(int64(config.SessionTTLMin))
	return s, nil
}

// Close implements dcs.Store. Calls in flight fail with dcs.ErrClosed; writes may also match dcs.ErrUnknown.
func (s *Store) Close() error {
	s.cancel()
	s.pool.close()
	return nil
}

// Limits implements dcs.Store. MinTTL increases if the servers reject a session because of their session_ttl_min.
func (s *Store) Limits() dcs.Limits {
	minTTL := time.Duration(s.minTTL.Load())
	return dcs.Limits{MinTTL: minTTL, MaxValue: maxValue, MaxOps: maxOps, MaxExpiryDelay: minTTL + extraExpiryDelay}
}

// Cached implements dcs.Store. This backend keeps no cache.
func (s *Store) Cached() (snap dcs.Snapshot, age time.Duration, ok bool) { return snap, 0, false }

// Problems implements dcs.Store. This backend reports none.
func (s *Store) Problems() []problem.Problem { return nil }

// Read implements dcs.Store with one recursive listing in consistent mode, in which the leader confirms its leadership
// before it responds.
//
// An empty result is verified with a second request. Consul does not tell a client without a token that ACLs filtered a
// listing, but it does reject the read of a single key.
func (s *Store) Read(ctx context.Context) (dcs.Snapshot, error) {
	pairs, err := hedgedCall(ctx, s, hedged.ReadOnly, func(ctx context.Context, cl *api.Client) (api.KVPairs, error) {
		pairs, meta, err := cl.KV().List(s.prefix, (&api.QueryOptions{RequireConsistent: true}).WithContext(ctx))
		if err != nil {
			return nil, err
		}
		if err := checkResponseMeta(meta); err != nil || len(pairs) > 0 {
			return pairs, err
		}
		_, _, err = cl.KV().Get(s.prefix, new(api.QueryOptions).WithContext(ctx))
		return nil, err
	})
	if err != nil {
		return dcs.Snapshot{}, err
	}
	snap := dcs.Snapshot{Items: make([]dcs.Item, 0, len(pairs))}
	for _, kv := range pairs {
		key, ok := strings.CutPrefix(kv.Key, s.prefix)
		if !ok || key == "" { // the directory entry that the web UI creates
			continue
		}
		snap.Items = append(snap.Items, dcs.Item{Key: key, Value: kv.Value, Version: dcs.Version(kv.ModifyIndex),
			Session: kv.Session})
	}
	slices.SortFunc(snap.Items, func(a, b dcs.Item) int { return strings.Compare(a.Key, b.Key) })
	s.restartLaggingWatches(snap)
	return snap, nil
}

// checkResponseMeta rejects a response that is not from Consul or was filtered by ACLs.
func checkResponseMeta(meta *api.QueryMeta) error {
	switch {
	case meta.LastIndex == 0: // Consul sets the index in every response, including "not found"
		return fmt.Errorf("%w: the response has no X-Consul-Index", errNotConsul)
	case meta.ResultsFilteredByACLs:
		return fmt.Errorf("%w: the ACL token cannot read all keys under the prefix (check token)", errRejected)
	}
	return nil
}

// Commit implements dcs.Store with one Consul transaction.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	if err := s.Limits().Check(txn); err != nil {
		return dcs.Result{}, err
	}
	ops, err := s.toTxnOps(txn)
	if err != nil {
		return dcs.Result{}, err
	}
	resp, err := hedgedCall(ctx, s, hedged.RetryPolicyOf(txn), func(ctx context.Context, cl *api.Client) (*api.TxnResponse, error) {
		// Consul treats a transaction without writes as a read, which must be consistent: otherwise a newly elected
		// leader responds from what it has applied so far, and the conditions could be checked against stale data.
		// Check ops rather than txn.Then, because the delete of a key that must be absent is omitted.
		options := &api.QueryOptions{RequireConsistent: len(ops) == len(txn.If)}
		ok, resp, _, err := cl.Txn().Txn(ops, options.WithContext(ctx))
		if err == nil && !ok {
			err = classifyTxnErrors(resp.Errors, len(txn.If))
		}
		return resp, err
	})
	if err != nil {
		return dcs.Result{}, err
	}
	return s.commitResult(txn, resp)
}

// commitResult extracts the new versions. All puts of a transaction have the same one.
func (s *Store) commitResult(txn dcs.Txn, resp *api.TxnResponse) (dcs.Result, error) {
	result := dcs.Result{Versions: make(map[string]dcs.Version)}
	versions := make(map[string]uint64)
	for _, r := range resp.Results {
		if r != nil && r.KV != nil {
			versions[r.KV.Key] = r.KV.ModifyIndex // overwrites the earlier result of a condition on the same key
		}
	}
	for _, o := range txn.Then {
		if o.Delete {
			continue
		}
		v := versions[s.prefix+o.Key]
		if v == 0 {
			return dcs.Result{}, fmt.Errorf("%w: the response lacks the version of %q", dcs.ErrUnknown, o.Key)
		}
		result.Versions[o.Key] = dcs.Version(v)
	}
	return result, nil
}

// toTxnOps translates a transaction to Consul operations, conditions first. Consul applies them in order, all at one
// index.
func (s *Store) toTxnOps(txn dcs.Txn) (api.TxnOps, error) {
	var ops api.TxnOps
	add := func(op api.KVTxnOp) { ops = append(ops, &api.TxnOp{KV: &op}) }
	absent := make(map[string]bool)
	for _, c := range txn.If {
		if !utf8.ValidString(c.Key) {
			return nil, fmt.Errorf("%w: the key %q is not UTF-8", dcs.ErrMalformed, c.Key)
		}
		if c.Version == dcs.Absent {
			absent[c.Key] = true
			add(api.KVTxnOp{Verb: api.KVCheckNotExists, Key: s.prefix + c.Key})
		} else {
			add(api.KVTxnOp{Verb: api.KVCheckIndex, Key: s.prefix + c.Key, Index: uint64(c.Version)})
		}
	}
	for _, o := range txn.Then {
		if !utf8.ValidString(o.Key) {
			return nil, fmt.Errorf("%w: the key %q is not UTF-8", dcs.ErrMalformed, o.Key)
		}
		if !absent[o.Key] {
			// Delete the key before writing it. A plain write would keep the key's old session, and would not change
			// its version if the value is the same.
			add(api.KVTxnOp{Verb: api.KVDelete, Key: s.prefix + o.Key})
		}
		switch {
		case o.Delete:
		case o.Session == "":
			add(api.KVTxnOp{Verb: api.KVSet, Key: s.prefix + o.Key, Value: o.Value})
		default:
			add(api.KVTxnOp{Verb: api.KVLock, Key: s.prefix + o.Key, Value: o.Value, Session: o.Session})
		}
	}
	if len(ops) == 0 { // an empty transaction still needs a response
		add(api.KVTxnOp{Verb: api.KVGetTree, Key: s.prefix + "\x00"})
	}
	return ops, nil
}
