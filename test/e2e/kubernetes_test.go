package e2e

import (
	"net/http"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/faultproxy"
	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestKubernetesOutage kills the API server for longer than the ttl, restarts it, and then delays its responses. In
// failsafe mode the leader keeps running throughout and clients are unaffected.
func TestKubernetesOutage(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: fastConfig + "\n    failsafe_mode: true",
		StoreType: "kubernetes",
		ProxyDCS:  true})
	c.StartAll()
	w := c.StartWriter()
	leader := c.AwaitLeader()
	rig.Eventually(t, 20*time.Second, "the failsafe list has three members", func() bool {
		key, err := c.Store.Get("failsafe")
		return err == nil && len(key.Value) > 0 && c.Healthy()
	})
	epoch := func() any {
		_, body := leader.Get("/patroni")
		own, _ := body["pgregent"].(map[string]any)
		return own["epoch"]
	}
	began := epoch()
	require.NotNil(t, began)
	away, slow := 10*time.Second, 10*time.Second // ttl is 8 s
	if os.Getenv("PROVE") == "full" {
		away, slow = time.Minute, time.Minute
	}
	late := func(by time.Duration) {
		for _, d := range c.Nodes {
			d.DCSProxy.SetFaults(faultproxy.Faults{ReplyDelay: by})
		}
	}
	for _, fault := range []struct {
		name string
		do   func()
	}{
		{"killed", func() {
			c.Store.Kill(0)
			<-time.After(away) // the duration of the fault
			c.Store.Restart(0)
		}},
		{"restarted", func() { c.Store.Restart(0) }},
		{"slow", func() {
			late(2 * time.Second)
			<-time.After(slow) // the duration of the fault
			late(0)
		}},
	} {
		t.Run(fault.name, func(t *testing.T) {
			since, failed := time.Now(), w.Failures()
			fault.do()
			<-time.After(5 * time.Second) // Observe that no write fails and the leader does not change.
			outage := w.AwaitLongestOutage(since, 20*time.Second)
			t.Logf("longest write outage %v", outage)
			require.Equal(t, failed, w.Failures(), "failed writes")
			require.Less(t, outage, time.Second)
			require.Same(t, leader, c.AwaitLeader())
			require.Equal(t, began, epoch(), "the leader must keep its epoch")
			c.AwaitHealthy(20 * time.Second)
		})
	}
	require.Zero(t, w.LostWrites())
}

// TestKubernetesDeletedLeader cuts the leader off from the API server, which it survives on failsafe grants. Then its Pod is
// replaced while its processes keep running, as after a forced deletion on a node without a kubelet.
func TestKubernetesDeletedLeader(t *testing.T) {
	api := kubernetesserver.Start(t, 1)
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: fastConfig + "\n    failsafe_mode: true",
		StoreType: "kubernetes", Scope: "demo", Kubernetes: &rig.Kubernetes{Cluster: api}, ProxyDCS: true})
	c.StartAll()
	old := c.AwaitReady()
	old.DCSProxy.SetMode(faultproxy.Refuse)
	const pods = "namespaces/demo/pods"
	api.MustRequest(http.MethodPatch, pods+"/"+old.Name, map[string]any{"metadata": map[string]any{"labels": nil}}, nil)
	require.False(t, rig.Await(10*time.Second, func() bool { return !old.IsPrimary() }), // ttl is 8 s
		"a leader whose Pod exists must keep its grants")

	api.MustRequest(http.MethodDelete, pods+"/"+old.Name+"?gracePeriodSeconds=0", nil, nil)
	api.MustRequest(http.MethodPost, pods, map[string]any{
		"metadata": map[string]any{"name": old.Name, "labels": map[string]any{"cluster-name": "demo"}},
		"spec":     map[string]any{"containers": []any{map[string]any{"name": "postgres", "image": "none"}}},
	}, nil)
	rig.Eventually(t, 30*time.Second, "another member is the primary", func() bool {
		return slices.ContainsFunc(c.OtherNodes(old), (*rig.Node).IsPrimary)
	})
	require.False(t, old.IsPrimary())
}
