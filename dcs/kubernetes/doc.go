// Package kubernetes is a dcs.Store on the API server of Kubernetes, over its REST API.
//
//	store, err := kubernetes.Open(ctx, kubernetes.Config{Prefix: "/default/orders"}) // in a Pod
//
// Keys lie where Patroni has them (reference section 1.10): in annotations of Endpoints or ConfigMaps, those of members
// in their Pods. The annotation pgregent of the object that holds the leader is the book: versions, sessions, and all
// that Patroni does not know. What was written by somebody else is found by comparing sums, and counts.
//
// # Transactions
//
// One object changes atomically, if it is at the version that was read. So every transaction is one write of the object
// with the leader, and what it changes in other objects is in the book first: from then on it holds for everybody who
// reads the book, and whoever meets it there writes it to its place. The keys of Pods are written last and on their
// own. Creating one also writes the object with the leader, so a condition that a member is absent is atomic. A
// condition on the version of a member's key is checked against the last list of Pods, and is not.
//
// # Sessions
//
// Kubernetes has none. A session is an annotation of an object <scope>-sessions that each renewal changes. Who has seen
// one unchanged for its time, on a clock of his own, takes it away, if it still is as he has seen it; what is bound to
// it is gone with that. A leader that renews the lease, and a member that writes its key, show the same with that, and
// need no renewal besides. A session ends only while somebody looks: a Read, a Commit or a Watch of any Store. A leader
// of Patroni's has no session, and is gone when it has not changed its record for its ttl.
//
// # What it does not do
//
// It uses no client library: that of Kubernetes is larger than all of pgregent. It renews nothing by itself, and
// answers no Read from what its watches have shown: who is content with that calls Followed.
package kubernetes
