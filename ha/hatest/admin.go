package hatest

import (
	"context"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/admin"
)

// Admin returns a client for [Cluster.AdminConfig]. It is closed when the test ends.
func (c *Cluster) Admin() *admin.Client {
	c.t.Helper()
	client, err := admin.New(c.AdminConfig())
	if err != nil {
		c.t.Fatalf("hatest: %v", err)
	}
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// AdminConfig returns the configuration of a client that reaches the DCS, and every member that is neither killed nor
// partitioned. The cluster is named "test", and each member's host has the member's name. Clear OpenDCS to test a
// program that uses only the REST API.
func (c *Cluster) AdminConfig() admin.Config {
	config := admin.Config{
		Cluster:   scope,
		Username:  apiUser,
		Password:  apiUser,
		Transport: inMemoryTransport{members: c.members},
		OpenDCS:   func(context.Context) (dcs.Store, error) { return c.dcs.Open(prefix), nil },
	}
	for _, m := range c.members {
		config.Members = append(config.Members, "http://"+m.name)
	}
	return config
}
