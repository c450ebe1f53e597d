// Package zookeeper implements dcs.Store on a ZooKeeper ensemble, version 3.5 or later.
//
//	store, err := zookeeper.Open(ctx, zookeeper.Config{Hosts: []string{"10.0.0.1:2181", "10.0.0.2"}, Prefix: "/service/orders"})
//
// As in Patroni, a key is the node Prefix + "/" + key, and values are stored unchanged. A version is the zxid of the
// node's last change (mzxid), which is unique. Sessions are ZooKeeper sessions, each with its own connection, and their
// keys are ephemeral nodes. A Txn is one multi.
//
// # Keys and directories
//
// ZooKeeper does not distinguish directories from files. A node counts as a key if it has data or was written after its
// creation. This package writes every key in the multi that creates it, so its version counter is at least 1, unlike
// that of a node that Patroni has just created. Empty nodes with a counter of 0 are directories. Deleting a key that
// has children turns it into a directory by writing a marker.
//
// # Transactions
//
// A multi can only check a node's version counter, which restarts at 0 when the node is recreated. Commit therefore
// first reads the counter that corresponds to the requested version. Between that read and the multi, the node could be
// replaced by one with the same counter, or a key that must be absent could appear. The prefix node prevents both:
// every Commit that creates or deletes a node writes it, and every other Commit checks its counter, in the same multi.
// The loser of a race reads again. Other software does not write the prefix; commit.go describes the consequences.
//
// # Reads
//
// A server serves reads from its local copy. Read first commits a multi that only checks the prefix. It goes through
// the quorum like a write, whereas a deposed leader can respond to sync. After that, the server has every write that
// was acknowledged earlier. Read then collects the nodes. If none has changed since the multi, they form a snapshot at
// that point. Otherwise it reads them again until two passes agree.
//
// # Connections
//
// The client library does not support contexts, and a request can only be aborted by closing its connection. A call
// that times out therefore closes its connection. Other calls on it are retried where that is safe, and the next
// connection goes to another server. A call that is canceled does the same one second later, if the server still has
// not responded. Reads, watches and permanent keys share one connection, whose session owns no keys.
//
// # Limitations
//
// The library's pings would keep a session alive indefinitely, so this package closes a session if Session.Renew is not
// called for its TTL. SASL is not supported. A Txn cannot bind keys to more than one session, a key cannot be below one
// that is bound to a session, and keys cannot have empty components ("a//b"). Versions are only as unique as the
// ensemble's zxids, which are reused after a restore from a backup.
package zookeeper
