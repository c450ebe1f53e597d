// Package servers pins the versions of the servers that tests start. Its go.mod lists them as tools in a separate
// module, so that users of the library do not depend on the etcd server.
//
//	GOWORK=off go build -o etcd go.etcd.io/etcd/server/v3
//
// in this directory builds etcd; .ci/etcd.sh does that once per version and caches the result. The package contains no
// code. Package etcdserver starts the server.
package servers
