package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/go-zookeeper/zk"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// pendingCommit is the state of one Commit.
//
// # Avoiding the ABA problem
//
// A condition refers to an mzxid, but a multi can only check a node's version counter. Commit therefore first reads the
// node to find the counter that goes with the mzxid. It reads the counter of the prefix before that, and the multi
// checks or increments it. Every Commit that creates or deletes a node writes the prefix in the same multi. So if the
// multi succeeds, no Commit has created or deleted a node since the read: a node with the same counter is the same node
// at the same mzxid, and an absent node is still absent. The prefix's own counter only increases while it exists, and
// deleting the prefix ("patronictl remove") deletes all keys.
//
// Other software does not write the prefix. If Patroni deletes and recreates a node within the round trip between the
// read and the multi, this is detected if the counters differ. Patroni creates nodes at 0 and a key put by Commit is at
// 1 or more, so they always differ for the leader key, which Patroni only creates. A key that Patroni creates in that
// interval is detected if the Txn puts it. If the Txn only requires it to be absent, it may be treated as if it had
// been created just after the Commit.
type pendingCommit struct {
	store   *Store
	txn     dcs.Txn
	session *session // the session that keys are bound to, or nil
	paths   map[string]string

	skipRead bool // the next attempt need not read the nodes first
	// syncedClient is the client whose server is known to have caught up with the ZooKeeper leader during this Commit.
	// A condition that fails on any other server may reflect stale data, and is not yet a conflict.
	syncedClient *zkClient
	unknownCause error // non-nil if an earlier attempt may have been applied
}

// Commit implements dcs.Store.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	if err := s.checkOpen(ctx); err != nil {
		return dcs.Result{}, err
	}
	ctx, cancel := hedged.WithDefaultTimeout(ctx, s.config.Timeout)
	defer cancel()
	w, err := s.prepareCommit(txn)
	if err != nil {
		return dcs.Result{}, err
	}
	if len(txn.Then) == 0 {
		return dcs.Result{}, s.checkConditions(ctx, txn.If)
	}
	for {
		result, done, err := w.attempt(ctx)
		if done || err != nil {
			return result, w.finalError(err)
		}
	}
}

// prepareCommit validates a transaction without contacting a server.
func (s *Store) prepareCommit(txn dcs.Txn) (*pendingCommit, error) {
	if err := s.Limits().Check(txn); err != nil {
		return nil, err
	}
	w := &pendingCommit{store: s, txn: txn, paths: make(map[string]string)}
	var bytes int
	for _, c := range txn.If {
		if err := w.addKey(c.Key); err != nil {
			return nil, err
		}
	}
	for _, o := range txn.Then {
		if err := w.addKey(o.Key); err != nil {
			return nil, err
		}
		if string(o.Value) == dirMarker {
			return nil, fmt.Errorf("%w: the value of %q is reserved as the directory marker", dcs.ErrMalformed, o.Key)
		}
		bytes += len(o.Value)
		if o.Session == "" {
			continue
		}
		n, err := s.sessionOf(o.Session)
		if err != nil {
			return nil, fmt.Errorf("cannot bind the key %q to its session: %w", o.Key, err)
		}
		if w.session != nil && w.session != n {
			return nil, fmt.Errorf("%w: keys are bound to two sessions, but a ZooKeeper transaction can use only one",
				dcs.ErrMalformed)
		}
		w.session = n
	}
	w.skipRead = onlyCreatesKeys(txn)
	if bytes > maxTxnBytes {
		return nil, fmt.Errorf("%w: the values total %d bytes, the limit is %d", dcs.ErrTooLarge, bytes, maxTxnBytes)
	}
	return w, nil
}

func (w *pendingCommit) addKey(key string) (err error) {
	w.paths[key], err = w.store.pathOf(key)
	return err
}

// checkConditions evaluates a transaction that has only conditions.
func (s *Store) checkConditions(ctx context.Context, list []dcs.Cond) error {
	snap, err := s.Read(ctx)
	if err != nil {
		return err
	}
	for _, c := range list {
		it, _ := snap.Item(c.Key)
		if err := c.Check(it.Version); err != nil {
			return err
		}
	}
	return nil
}

// finalError returns the error of the call. It is unknown if an earlier attempt may have been applied.
func (w *pendingCommit) finalError(err error) error {
	if err == nil || w.unknownCause == nil || errors.Is(err, dcs.ErrUnknown) {
		return err
	}
	// Do not wrap err: errors.Is must not treat it as a definite rejection.
	return fmt.Errorf("%w: %w; the retry failed: %s", dcs.ErrUnknown, w.unknownCause, err.Error())
}

// connect waits for the connection that the transaction needs.
func (w *pendingCommit) connect(ctx context.Context) (*zkClient, error) {
	if w.session == nil {
		return w.store.awaitSharedClient(ctx)
	}
	if err := w.session.awaitConnection(ctx); err != nil {
		return nil, err
	}
	return w.session.client, nil
}

// attempt reads the nodes and commits if the conditions hold. The caller retries if it returns neither done nor an
// error.
func (w *pendingCommit) attempt(ctx context.Context) (r dcs.Result, done bool, err error) {
	l, err := w.connect(ctx)
	if err != nil {
		return r, false, err
	}
	if w.skipRead {
		w.skipRead = false
		return w.commitMulti(ctx, l, nil, nil)
	}
	prefix, nodes, err := w.readNodes(ctx, l)
	if err != nil {
		return r, false, w.handleError(ctx, l, err)
	}
	if err := w.failedCondition(nodes); err != nil || prefix == nil {
		if prefix == nil { // the multi needs the prefix's counter
			return r, false, w.createParents(ctx, l)
		}
		if w.syncedClient == l {
			return r, false, err
		}
		// The condition may have failed only because this server lags. Let it catch up, and read again.
		if err := w.store.awaitServerCaughtUp(ctx, l); err != nil {
			return r, false, w.handleError(ctx, l, err)
		}
		w.syncedClient = l
		return r, false, nil
	}
	return w.commitMulti(ctx, l, prefix, nodes)
}

// commitMulti sends the transaction as one ZooKeeper multi request, planned for the nodes as they were read. Its
// results have the same meaning as those of attempt.
func (w *pendingCommit) commitMulti(ctx context.Context, l *zkClient, prefix *znode, nodes map[string]*znode) (r dcs.Result, done bool,
	err error) {
	ops, puts, err := w.planMulti(prefix, nodes)
	if err != nil {
		return r, false, err
	}
	responses, err := w.sendMulti(ctx, l, ops)
	switch {
	case err == nil:
		r.Versions = make(map[string]dcs.Version)
		for key, i := range puts {
			r.Versions[key] = dcs.Version(responses[i].Stat.Mzxid)
		}
		return r, true, nil
	case errors.Is(err, zk.ErrBadVersion), errors.Is(err, zk.ErrNodeExists), errors.Is(err, zk.ErrNotEmpty):
		w.syncedClient = l // a rejected multi is a transaction too, so this server is now current
		return r, false, nil
	case errors.Is(err, zk.ErrNoNode):
		w.syncedClient = l
		return r, false, w.createParents(ctx, l)
	case isNoResponse(err):
		w.unknownCause = err
		if hedged.RetryPolicyOf(w.txn) != hedged.Conditional {
			return r, false, fmt.Errorf("%w: %w", dcs.ErrUnknown, w.unknownCause)
		}
		w.dropUnresponsiveConnection(ctx, l, err)
		return r, false, nil
	case !isRejection(err):
		return r, false, fmt.Errorf("%w: %s: %w", dcs.ErrUnknown, l.serverHost(), err)
	}
	return r, false, w.handleError(ctx, l, err)
}

// isRejection reports whether the servers rejected a multi without applying it. Any other error, such as an unreadable
// response, is an unknown outcome.
func isRejection(err error) bool {
	return matchesAnyError(err, zk.ErrNoNode, zk.ErrNodeExists, zk.ErrBadVersion, zk.ErrNotEmpty, zk.ErrNoAuth, zk.ErrInvalidACL,
		zk.ErrAuthFailed, zk.ErrBadArguments, zk.ErrNoChildrenForEphemerals, zk.ErrSessionExpired)
}

// sendMulti commits the multi. If it may be repeated, it gets only a share of the remaining time.
func (w *pendingCommit) sendMulti(ctx context.Context, l *zkClient, ops []any) ([]zk.MultiResponse, error) {
	do := request[[]zk.MultiResponse]
	if hedged.RetryPolicyOf(w.txn) == hedged.Conditional {
		do = requestWithAttemptTimeout[[]zk.MultiResponse]
	}
	return do(ctx, l, func(c *zk.Conn) ([]zk.MultiResponse, error) {
		responses, err := c.Multi(ops...)
		if err == nil && len(responses) != len(ops) {
			err = fmt.Errorf("the server returned %d results for a transaction of %d operations", len(responses), len(ops))
		}
		return responses, err
	})
}

// handleError converts a failed request to the error of the call, or returns nil if it should be retried.
func (w *pendingCommit) handleError(ctx context.Context, l *zkClient, err error) error {
	switch {
	case errors.Is(err, zk.ErrSessionExpired) && w.session != nil:
		l.stop(dcs.ErrSessionLost)
		return dcs.ErrSessionLost
	case isRetryable(err):
		w.dropUnresponsiveConnection(ctx, l, err)
		if ctx.Err() != nil {
			return fmt.Errorf("nothing was written: %w", err)
		}
		return nil
	case errors.Is(err, zk.ErrNoChildrenForEphemerals):
		return fmt.Errorf("%w: ZooKeeper does not allow a key below one that is bound to a session",
			dcs.ErrMalformed)
	}
	return fmt.Errorf("%s: %w", l.serverHost(), err)
}

// dropUnresponsiveConnection closes an unresponsive connection, so that the next attempt uses another server. If ctx
// was canceled, the server may be healthy, and zkClient.request decides whether to close the connection.
func (w *pendingCommit) dropUnresponsiveConnection(ctx context.Context, l *zkClient, err error) {
	w.syncedClient = nil
	switch {
	case isCanceled(ctx):
	case l.reconnect:
		l.dropConnection(l.connection())
	default:
		l.stop(err)
	}
}

// readNodes reads the prefix and then the transaction's nodes. Absent nodes are nil.
func (w *pendingCommit) readNodes(ctx context.Context, l *zkClient) (prefix *znode, nodes map[string]*znode, err error) {
	if prefix, err = getNode(ctx, l, w.store.prefix); err != nil {
		return nil, nil, err
	}
	keys := slices.Collect(maps.Keys(w.paths))
	list, err := mapConcurrently(ctx, keys, func(ctx context.Context, key string) (*znode, error) {
		return getNode(ctx, l, w.paths[key])
	})
	if err != nil {
		return nil, nil, err
	}
	nodes = make(map[string]*znode, len(keys))
	for i, key := range keys {
		nodes[key] = list[i]
	}
	return prefix, nodes, nil
}

// failedCondition returns the error of the first condition that does not hold.
func (w *pendingCommit) failedCondition(nodes map[string]*znode) error {
	for _, c := range w.txn.If {
		if err := c.Check(nodes[c.Key].version()); err != nil {
			return err
		}
	}
	return nil
}

// createParents creates the prefix and the parents of the keys. This happens outside the transaction, because
// directories are not keys.
func (w *pendingCommit) createParents(ctx context.Context, l *zkClient) error {
	dirs := append(parentsOf(w.store.prefix), w.store.prefix)
	seen := make(map[string]bool)
	for _, o := range w.txn.Then {
		if o.Delete {
			continue
		}
		for _, dir := range parentsOf(w.paths[o.Key]) {
			if len(dir) > len(w.store.prefix) && !seen[dir] {
				seen[dir] = true
				dirs = append(dirs, dir)
			}
		}
	}
	if err := w.store.mkdirs(ctx, l, dirs); err != nil {
		return w.handleError(ctx, l, err)
	}
	return nil
}
