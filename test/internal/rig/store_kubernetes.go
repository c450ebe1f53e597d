package rig

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/kubernetes"
	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
)

// kube implements Store with Kubernetes API servers and one Pod object per daemon; no kubelet runs. The daemons use a
// kubeconfig file that has one context per address.
type kube struct {
	*kubernetesserver.Cluster
	t              testing.TB
	kubeconfigPath string
	contexts       []string // host:port
	store          *kubernetes.Store
	scope          string
	namespace      string // Kubernetes namespace
	onlyServer     int    // index of the server that all daemons use; -1: one each
}

// Kubernetes is a set of API servers shared by several clusters. Each cluster uses a namespace named after it.
type Kubernetes struct {
	*kubernetesserver.Cluster
	Server int // index of the server that the cluster's daemons use
}

func newKubernetes(t testing.TB, o Options, scope string) *kube {
	k := &kube{t: t, scope: scope, namespace: "default", onlyServer: -1,
		kubeconfigPath: filepath.Join(t.TempDir(), "kubeconfig")}
	if all := o.Kubernetes; all != nil {
		k.Cluster, k.namespace, k.onlyServer = all.Cluster, scope, all.Server
	} else {
		k.Cluster = kubernetesserver.Start(t, max(o.DCSServers, 1))
	}
	require.NoError(t, os.Chmod(filepath.Dir(k.kubeconfigPath), 0o755)) // daemons may run as other users
	t.Setenv("KUBECONFIG", k.kubeconfigPath)                            // for the CLI
	k.CreateNamespace(k.namespace)
	names := []string{"pg1", "pg2", "pg3", "pg4", "pg5", "apat"} // a member needs its Pod
	if o.Kubernetes != nil {
		names = names[:o.Nodes] // Patroni treats every Pod as a member
	}
	for _, name := range names {
		k.MustRequest(http.MethodPost, "namespaces/"+k.namespace+"/pods", map[string]any{
			"metadata": map[string]any{"name": name, "labels": map[string]any{"cluster-name": scope}},
			"spec":     map[string]any{"containers": []any{map[string]any{"name": "postgres", "image": "none"}}},
		}, nil)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	var err error
	k.store, err = kubernetes.Open(ctx, kubernetes.Config{Prefix: "/" + k.namespace + "/" + scope, Addresses: k.URLs(),
		CACert: k.CACert(), Token: kubernetesserver.MemberToken, UseEndpoints: true})
	require.NoError(t, err)
	t.Cleanup(func() { _ = k.store.Close() })
	return k
}

func (k *kube) Section(addrs []string, _ bool) string {
	k.contexts = append(k.contexts, addrs[0])
	var b strings.Builder
	fmt.Fprintf(&b, "users: [{name: member, user: {token: %s}}]\nclusters:\n", kubernetesserver.MemberToken)
	for _, a := range k.contexts {
		fmt.Fprintf(&b, "- {name: '%s', cluster: {server: 'https://%s', certificate-authority: %s}}\n", a, a, k.CACert())
	}
	b.WriteString("contexts:\n")
	for _, a := range k.contexts {
		fmt.Fprintf(&b, "- {name: '%s', context: {cluster: '%s', user: member}}\n", a, a)
	}
	require.NoError(k.t, os.WriteFile(k.kubeconfigPath, []byte(b.String()), 0o644)) // for the daemons, see above
	// Endpoints reject loopback addresses, so give each member a distinct fake one.
	return "kubernetes:\n  namespace: " + k.namespace + "\n  labels: {}\n  use_endpoints: true\n" +
		fmt.Sprintf("  pod_ip: 10.0.0.%d\n  context: '%s'", len(k.contexts), addrs[0])
}

func (k *kube) Addrs(i int) []string {
	if k.onlyServer >= 0 {
		i = k.onlyServer
	}
	return []string{k.Addr(i % len(k.Members))}
}

// environment returns the environment variables that the daemons need to find the API servers.
func (k *kube) environment() []string { return []string{"KUBECONFIG=" + k.kubeconfigPath} }

func (k *kube) Get(key string) (Key, error) {
	snap, err := k.store.Read(k.t.Context())
	if err != nil {
		return Key{}, err
	}
	it, ok := snap.Item(key)
	if !ok {
		return Key{}, errKeyNotFound
	}
	return Key{Value: string(it.Value), Version: uint64(it.Version), Session: it.Session}, nil
}

func (k *kube) Put(key, value string) error { return k.commit(dcs.Put(key, []byte(value))) }

func (k *kube) Delete(key string) error { return k.commit(dcs.Delete(key)) }

func (k *kube) commit(op dcs.Op) error {
	_, err := k.store.Commit(k.t.Context(), dcs.Txn{Then: []dcs.Op{op}})
	return err
}

func (k *kube) EndSession(key Key) error {
	return k.Request(http.MethodPatch, "namespaces/"+k.namespace+"/endpoints/"+k.scope+"-sessions", map[string]any{
		"metadata": map[string]any{"annotations": map[string]any{key.Session: nil}}}, nil)
}

func (k *kube) Requests() (total float64, err error) {
	for i := range k.Members {
		text, err := k.GetText(i, "/metrics")
		if err != nil {
			return 0, err
		}
		for line := range strings.Lines(text) { // count only the daemons' resource types; the servers also query themselves
			if strings.HasPrefix(line, "apiserver_request_total{") && (strings.Contains(line, `resource="endpoints"`) ||
				strings.Contains(line, `resource="pods"`)) {
				total += sumSamples(line, "apiserver_request_total")
			}
		}
	}
	return total, nil
}

func (k *kube) Servers() int  { return len(k.Members) }
func (k *kube) Agent(int) int { return -1 }
func (k *kube) Leader() int   { return 0 }
