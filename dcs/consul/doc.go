// Package consul implements dcs.Store on Consul's HTTP API.
//
//	store, err := consul.Open(ctx, consul.Config{Host: "127.0.0.1:8500", Prefix: "/service/orders"})
//
// As in Patroni, a key is stored under Prefix without its leading '/'. A version is the key's ModifyIndex, a Txn is one
// call of /v1/txn, and Read is one recursive listing with ?consistent. Sessions are Consul sessions with the behavior
// "delete", the minimum lock-delay and no health checks except Config.Checks. A Registrar maintains the catalog entry
// (Patroni's register_service).
//
// A put deletes and recreates the key in one transaction. A plain write would keep the key's session, could not bind it
// to another, and would not change the version if the value is the same.
//
// # Session TTLs
//
// Consul accepts no TTL below session_ttl_min, 10 s by default, and expires a session after twice its TTL
// (SessionTTLMultiplier in agent/structs, 2 in every release so far). Like Patroni, this package therefore sends half
// the requested TTL, but at least the minimum: for a request of 8 s, Session.TTL reports 10 s and the session expires
// after 20 s. Leader election is not affected, because the leader lease has its own TTL and does not rely on session
// expiry.
//
// # Endpoints
//
// There is usually one endpoint, the local agent. A call that gets no response within a third of its remaining time, at
// most half a second, is repeated, at the next endpoint if there are several, and the first response wins. Only calls
// that cannot be applied twice are repeated: reads, renewals, and transactions that change a key whose version they
// check. If such a transaction is rejected but an earlier attempt may have been applied, the error is dcs.ErrUnknown.
//
// # Limitations
//
// Sessions are not renewed in the background; they expire unless Session.Renew is called. There is no polling: a watch
// is one blocking query per key, reissued every 20 s. Other servers of the cluster are not discovered. A cluster that
// was restored from a snapshot and reuses versions is not detected. The client library fills empty settings from the
// environment variables CONSUL_HTTP_TOKEN, CONSUL_NAMESPACE and CONSUL_PARTITION.
package consul
