// Package rest serves a node's HTTP API, which is compatible with the REST API of Patroni 4, and provides the client that
// members use to query each other.
//
// Every member of a cluster must serve the API at its ha.Config.APIURL, because candidates compare their WAL positions
// through it during an election. Load balancers use its health checks, such as GET /primary.
//
//  1. Pass a [Client] with the cluster's credentials as ha.Config.Peers.
//  2. Pass the result of ha.Node.API to [NewHandler], with the same credentials in [Options].
//  3. Serve the handler with [NewServer], or with your own server.
//
// Without credentials, anyone who can reach the port can switch over or restart the cluster. Status requests are served
// from the node's latest [Report] and never wait for PostgreSQL or the HA loop. docs/rest.md lists the endpoints.
package rest
