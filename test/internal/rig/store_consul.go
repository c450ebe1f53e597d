package rig

import (
	"net/http"
	"strings"
	"testing"

	"github.com/pgregent/pgregent/internal/testing/testserver/consulserver"
)

// consul implements Store with a local agent per daemon, as Consul is normally deployed.
type consul struct {
	*consulserver.Cluster
	servers, agents int
	prefix          string
}

func newConsul(t testing.TB, o Options, prefix string) *consul {
	c := consulserver.StartWith(t, consulserver.Options{
		Servers: o.DCSServers, Agents: o.Nodes,
		Config: map[string]any{"telemetry": map[string]any{"prometheus_retention_time": "24h",
			"disable_hostname": true}},
	})
	return &consul{c, max(o.DCSServers, 1), o.Nodes, strings.TrimPrefix(prefix, "/")}
}

func (c *consul) Section(addrs []string, _ bool) string {
	return "consul:\n  host: " + addrs[0] + "\n  register_service: true"
}

func (c *consul) Addrs(i int) []string {
	return []string{c.Addr(c.servers + i%max(c.agents, 1))}
}

func (c *consul) Get(key string) (Key, error) {
	var out []struct {
		Value       []byte
		ModifyIndex uint64
		Session     string
	}
	if err := requestJSON(http.MethodGet, c.keyURL(key)+"?consistent", nil, &out); err != nil {
		return Key{}, err
	}
	if len(out) != 1 {
		return Key{}, errKeyNotFound
	}
	return Key{Value: string(out[0].Value), Version: out[0].ModifyIndex, Session: out[0].Session}, nil
}

func (c *consul) Put(key, value string) error {
	return requestJSON(http.MethodPut, c.keyURL(key), value, nil)
}

func (c *consul) Delete(key string) error {
	return requestJSON(http.MethodDelete, c.keyURL(key), nil, nil)
}

func (c *consul) EndSession(k Key) error {
	return requestJSON(http.MethodPut, c.URLs()[0]+"/v1/session/destroy/"+k.Session, nil, nil)
}

// Requests counts the HTTP requests that the agents served.
func (c *consul) Requests() (total float64, err error) {
	for i := range c.agents {
		text, err := requestText(http.MethodGet, "http://"+c.Addr(c.servers+i)+"/v1/agent/metrics?format=prometheus", nil)
		if err != nil {
			return 0, err
		}
		total += sumSamples(string(text), "consul_api_http_count")
	}
	return total, nil
}

func (c *consul) Servers() int             { return c.servers }
func (c *consul) Agent(i int) int          { return c.servers + i }
func (c *consul) keyURL(key string) string { return c.URLs()[0] + "/v1/kv/" + c.prefix + key }
