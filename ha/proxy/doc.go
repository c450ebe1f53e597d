// Package proxy connects clients to the current primary of a cluster, or to its standbys.
//
// This package is experimental: its API can change in any minor release. See docs/compatibility.md.
//
// A [Proxy] follows the topology that a [Source] reports. It forwards TCP connections from the addresses given to
// [Proxy.Listen], and [Proxy.DialContext] gives a Go program the same routing without the extra hop. The proxy does
// not terminate TLS, authenticate, parse queries or pool connections, and it never moves a session to another server.
// None of the cluster's guarantees depends on it.
//
// # Leader changes
//
// When another member becomes the leader, or the leader releases its lease, the proxy closes the sessions on the former
// leader with a TCP reset. While there is no server to connect to, it holds new connections for up to [Config.Hold].
// If that lasts longer, it stops listening until there is one again, because libpq tries the next host of a connection
// string after a refused connection, but not after one that was accepted and closed.
//
// While no member reports the topology, open sessions on the primary continue, because they end before it can become a standby. New
// connections are held, unless a member's health check confirms after the dial that it is the primary.
//
// For 10 seconds after a change of the servers, the proxy admits only a few logins at a time, in the order of their arrival.
// Among many sessions of a former leader, the idle ones are reset half a second after the others, or at their next request.
//
// A connection that a server turns away before the client has received anything is repeated. One whose TLS handshake
// is in progress when the server begins to shut down fails, because the proxy can neither read nor repeat it.
//
// # Reads
//
// The route [Read] sends a connection to the standby with the fewest sessions among those within [Config.MaxLag],
// preferring [Config.Site]. The sessions of a server that has not qualified for 10 seconds are reset. Otherwise a
// connection pool would keep reading from a standby that has fallen behind, or from the primary after a fallback.
// A session whose query may still be running is reset only when its client sends the next request, or after
// [Config.ReadDrainTimeout]. The proxy infers that from the direction and the amount of the traffic, so it takes a query
// that has sent only a notice for finished.
//
// # Cancel requests
//
// A cancel request arrives on a connection of its own. The proxy never holds one that is in plain text, and sends it to
// every server that may have the session. An encrypted one looks like a new session. So that it reaches the right
// standby, all concurrent encrypted connections from one client address go to the same server, unless
// [Config.SpreadSessions] is set.
package proxy
