// Package pgregent is the root of a library that keeps a PostgreSQL cluster highly available and is compatible with
// Patroni. It contains no code. To embed a member in a program, start with package ha. To operate
// clusters from a program, start with package ha/admin.
//
// A member combines a distributed configuration store (DCS), a PostgreSQL controller and the HA loop:
//
//	ha                     Node: run a member, query its status, switch over, fail over, pause
//	ha/events              event logs and incident reports
//	ha/fence               the guard process, which stops a primary at its lease deadline
//	ha/fence/guardapi      the values that an agent and its guard exchange
//	ha/metrics             a Prometheus collector (separate module)
//	ha/proxy               a TCP forwarder and a dialer that follow the primary
//	ha/rest                the options and the server of the REST API
//
//	ha/admin               Client: check, watch and change a cluster from any process
//	ha/admin/embeddeddcs   operations on the local member's embedded DCS and CA (Linux)
//	ha/admin/etcddcs       direct access to the external etcd that a configuration file names
//	ha/health              the results of checks and forecasts
//
//	dcs                    the Store interface
//	dcs/etcd               a Store on etcd; likewise dcs/consul, dcs/zookeeper and dcs/kubernetes
//
//	postgres               the Controller interface and its optional capabilities
//	postgres/local         a Controller for a local data directory
//	postgres/backup        the Tool interface and the state of backups; postgres/backup/pgbackrest is a Tool
//	postgres/wal           LSNs, timelines and timeline histories
//
//	problem                the codes, causes and remedies of conditions that need an operator
//	callbacks              the Callback interface; implementations in exec, dns, vip and pgbouncer
//	cmd/daemon             the daemon as a library, for binaries with their own callbacks or DCS backends
//
// These packages support tests:
//
//	ha/hatest              an in-memory cluster, for programs that embed a Node or use a Client
//	dcs/memory             an in-memory Store with fault injection
//	dcs/dcstest            the conformance suite for Store implementations
//	postgres/postgrestest  real servers for tests, and the conformance suite for Controllers
//
// ARCHITECTURE.md describes the internal packages, the HA cycle and the concurrency model. Comments cite hazards
// (docs/internals/hazards.md), lease rules and invariants (docs/internals/protocol.md), and Patroni's behavior (docs/patroni.md).
package pgregent
