package rig

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
)

// etcd implements Store through etcd's HTTP gateway.
type etcd struct {
	*etcdserver.Cluster
	etcdGateway
}

// etcdGateway accesses a cluster's keys through etcd's HTTP gateway.
type etcdGateway struct {
	prefix string
	urls   func() []string
	client *http.Client
}

// Etcd returns the DCS of a cluster that uses etcd.
func (c *Cluster) Etcd() *etcd { return c.Store.(*etcd) }

func newEtcd(t testing.TB, o Options, prefix string) *etcd {
	args := o.EtcdArgs
	if args == nil {
		args = []string{"--heartbeat-interval=50", "--election-timeout=500"}
	}
	if o.EtcdServers != nil {
		return &etcd{o.EtcdServers, etcdGateway{prefix, o.EtcdServers.URLs, &client}}
	}
	servers := etcdserver.Options{Members: o.DCSServers, Args: args}
	if o.Namespace != nil {
		servers.Host, servers.EnterNamespace = o.Namespace.Address(9), o.Namespace.Enter
	}
	if o.Machines != nil {
		servers.Host = SwitchAddress
	}
	started := etcdserver.StartWith(t, servers)
	return &etcd{started, etcdGateway{prefix, started.URLs, &client}}
}

func (e *etcd) Section(addrs []string, only bool) string {
	s := "etcd3:\n  hosts: [" + strings.Join(addrs, ", ") + "]"
	if only { // disable endpoint discovery
		s += "\n  use_proxies: true"
	}
	return s
}

func (e *etcd) Addrs(int) []string {
	out := make([]string, e.Servers())
	for i := range out {
		out[i] = e.Addr(i)
	}
	return out
}

func (e *etcdGateway) Get(key string) (Key, error) { return e.getAtRevision(key, 0) }

// getAtRevision reads a key at a revision, or its current value if revision is 0.
func (e *etcdGateway) getAtRevision(key string, revision uint64) (Key, error) {
	var out struct {
		Kvs []struct {
			Value       []byte `json:"value"`
			ModRevision string `json:"mod_revision"`
			Lease       string `json:"lease"`
		} `json:"kvs"`
	}
	if err := e.request("/v3/kv/range", map[string]any{"key": e.encodedKey(key), "revision": revision}, &out); err != nil {
		return Key{}, err
	}
	if len(out.Kvs) != 1 {
		return Key{}, errKeyNotFound
	}
	kv := out.Kvs[0]
	version, err := strconv.ParseUint(kv.ModRevision, 10, 64)
	return Key{Value: string(kv.Value), Version: version, Session: kv.Lease}, err
}

// KeyHistory returns all versions of a key since its creation, newest first. s must be an etcd store.
func KeyHistory(s Store, key string) (all []Key, err error) {
	e, revision := s.(*etcd), uint64(0)
	for {
		k, err := e.getAtRevision(key, revision)
		if errors.Is(err, errKeyNotFound) && len(all) > 0 {
			return all, nil
		} else if err != nil {
			return all, err
		}
		all, revision = append(all, k), k.Version-1
	}
}

func (e *etcdGateway) Put(key, value string) error {
	return e.request("/v3/kv/put", map[string]any{"key": e.encodedKey(key), "value": []byte(value)}, nil)
}

func (e *etcdGateway) Delete(key string) error {
	return e.request("/v3/kv/deleterange", map[string]any{"key": e.encodedKey(key)}, nil)
}

// DeleteAll deletes every key of the cluster.
func (e *etcdGateway) DeleteAll() error {
	return e.request("/v3/kv/deleterange", map[string]any{"key": e.encodedKey(""), "range_end": e.encodedKey("\xff")}, nil)
}

func (e *etcdGateway) EndSession(k Key) error {
	return e.request("/v3/lease/revoke", map[string]any{"ID": k.Session}, nil)
}

func (e *etcd) Requests() (total float64, err error) {
	for i := range e.Servers() {
		text, err := requestText(http.MethodGet, e.MetricsURL(i)+"/metrics", nil)
		if err != nil {
			return 0, err
		}
		total += sumSamples(string(text), "grpc_server_msg_received_total{")
	}
	return total, nil
}

func (e *etcdGateway) Servers() int  { return len(e.urls()) }
func (e *etcdGateway) Agent(int) int { return -1 }
func (e *etcdGateway) encodedKey(name string) string {
	return base64.StdEncoding.EncodeToString([]byte(e.prefix + name))
}

// Leader queries every member, because some may be down.
func (e *etcdGateway) Leader() int {
	for i, url := range e.urls() {
		var out struct {
			Header struct {
				MemberID string `json:"member_id"`
			} `json:"header"`
			Leader string `json:"leader"`
		}
		err := requestJSONWith(e.client, http.MethodPost, url+"/v3/maintenance/status", map[string]any{}, &out)
		if err == nil && out.Leader != "" && out.Leader == out.Header.MemberID {
			return i
		}
	}
	return -1
}

// ExhaustQuota writes filler keys until etcd exceeds its space quota and rejects writes. It gives up after most bytes.
func (e *etcd) ExhaustQuota(most int) error {
	const size = 256 << 10
	for i := 0; i*size < most; i++ {
		key := fmt.Appendf(nil, "filler/%d", i)
		if err := e.request("/v3/kv/put", map[string]any{"key": key, "value": bytes.Repeat([]byte("x"), size)},
			nil); err != nil {
			return nil // the error means that etcd is full
		}
	}
	return errors.New("etcd still accepts writes")
}

// RecoverQuota undoes ExhaustQuota as an operator would: delete, compact, defragment, and disarm the alarm.
func (e *etcd) RecoverQuota() error {
	var out struct {
		Header struct {
			Revision string `json:"revision"`
		} `json:"header"`
	}
	if err := e.request("/v3/kv/deleterange", map[string]any{"key": []byte("filler/"), "range_end": []byte("filler0")},
		&out); err != nil {
		return err
	}
	if err := e.request("/v3/kv/compaction", map[string]any{"revision": out.Header.Revision, "physical": true},
		nil); err != nil {
		return err
	}
	for _, url := range e.URLs() {
		if err := requestJSON(http.MethodPost, url+"/v3/maintenance/defragment", map[string]any{}, nil); err != nil {
			return err
		}
	}
	var alarms struct {
		Alarms []struct {
			MemberID string `json:"memberID"`
			Alarm    string `json:"alarm"`
		} `json:"alarms"`
	}
	if err := e.request("/v3/maintenance/alarm", map[string]any{"action": "GET"}, &alarms); err != nil {
		return err
	}
	for _, a := range alarms.Alarms {
		if err := e.request("/v3/maintenance/alarm",
			map[string]any{"action": "DEACTIVATE", "memberID": a.MemberID, "alarm": a.Alarm}, nil); err != nil {
			return err
		}
	}
	return nil
}

// request sends a request to each member until one succeeds.
func (e *etcdGateway) request(path string, request, reply any) (err error) {
	for _, url := range e.urls() {
		if err = requestJSONWith(e.client, http.MethodPost, url+path, request, reply); err == nil {
			return nil
		}
	}
	return fmt.Errorf("etcd: %w", err)
}
