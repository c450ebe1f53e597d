// Package pgregent is the map of a library that keeps one PostgreSQL cluster highly available. It holds no code of its
// own.
//
// A node is put together from three parts, and none of them knows the others: a store, a server, and the loop between
// them.
//
//	dcs              Store, what a distributed store must do; Client and Lease, what is built on it once and for all
//	dcs/memory       a Store in this process, with faults on demand: for tests
//	dcs/etcd         a Store in etcd
//	dcs/dcstest      the conformance suite: run it on a Store of your own
//
//	postgres         Controller, what the loop needs of a server; Status, what it sees of one
//	postgres/local   a Controller over PostgreSQL's programs and one data directory
//	postgres/wal     positions, timelines, histories: values, parsing, comparing
//	postgres/postgrestest   a Controller without PostgreSQL, and the conformance suite for real ones
//
//	ha               Node: run a member, query its status, switch over, fail over, pause
//	ha/hatest        a cluster in memory, for unit tests of programs that embed a node
//	ha/policy        View to Decision, a pure function; its testdata says in plain text what happens in each situation
//	internal/sim/simcluster    a model cluster that these texts drive
//	internal/sim    random schedules over the same model, each from a seed
//	ha/cluster       the records that the members share through the store, in Patroni's formats
//	ha/fence         the guard process, parent of the postmaster
//	internal/fencerules   when it refuses and what it ends, as a state machine; the model cluster runs the same
//	ha/fence/fencetest   a guard without a process: for tests
//	ha/rest          the HTTP API of a node, and its client
//	ha/metrics       its metrics for a Prometheus registry of the program; a module of its own
//
//	callbacks        Callback, what a program wants to be told; callbacks/exec runs scripts, as Patroni does
//
// Package cmd/daemon is the daemon as a library, for binaries with their own callbacks or DCS backends.
//
// The programs are cmd/pgregent, a daemon that reads Patroni's configuration file, and those below examples. Programs
// wire the parts; a package of the library never imports a backend or a program. .golangci.yml enforces this.
//
// Comments cite hazards (docs/hazards.md), rules and invariants of the lease (docs/protocol.md), and sections of the
// reference, which is what Patroni does (docs/patroni.md).
package pgregent
