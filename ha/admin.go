package ha

import (
	"cmp"
	"context"
	"net/http"
	"net/url"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/admin"
)

// Admin returns a new client for the node's cluster. It need not be closed.
//
// The client uses the node's DCS. A request that any member can serve, such as a switchover or a pause, is served by this
// node within the process, with the admin role and without an audit log. That works even if the node serves no REST API. A
// request that only another member can serve, such as the restart of that member, is sent with [Config.Peers].
//
// The client also works before Run is called and after it has returned. The node then counts as a stopped member.
//
// A callback may use the client, because no operation waits for callbacks. An operation that changes the member's role cancels
// the context of the callback, so pass one that is not canceled with it, as the example does.
func (n *Node) Admin() *admin.Client {
	client, err := admin.New(n.adminConfig)
	if err != nil {
		panic(err) // New has validated the fields from which the configuration is made.
	}
	return client
}

const (
	// author identifies a Node in the records that its client writes to the DCS.
	author = "ha.Node"
	// inProcessURL stands for the REST API of a node without Config.APIURL. The domain is reserved, so no member has it.
	inProcessURL = "http://in-process.invalid/patroni"
)

// newAdminConfig returns the configuration of the clients of a node. c must be valid.
func newAdminConfig(c Config, local, peers http.RoundTripper) admin.Config {
	apiURL, _ := url.Parse(cmp.Or(c.APIURL, inProcessURL))
	return admin.Config{
		Cluster:   c.Scope,
		Members:   []string{apiURL.String()},
		Gateway:   c.Name,
		Transport: adminTransport{localHost: apiURL.Host, local: local, peers: peers},
		OpenDCS:   func(context.Context) (dcs.Store, error) { return borrowedStore{c.Store}, nil },
		Author:    author,
	}
}

// adminTransport serves the requests to a node within the process, and sends all others to its peers.
type adminTransport struct {
	localHost    string
	local, peers http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t adminTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Host == t.localHost {
		return t.local.RoundTrip(req)
	}
	return t.peers.RoundTrip(req)
}

// borrowedStore is a store that belongs to the node's caller.
type borrowedStore struct{ dcs.Store }

// Close leaves the store open.
func (borrowedStore) Close() error { return nil }
