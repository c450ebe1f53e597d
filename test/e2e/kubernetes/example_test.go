// Package kubernetes runs a member from the manifests in examples/kubernetes against a real API server. The test takes
// the place of the kubelet.
package kubernetes

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/pgregent/pgregent/internal/testserver/kubernetesserver"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	os.Exit(rig.WithPrograms(func() int { return postgrestest.Main(m) }))
}

const example = "../../../examples/kubernetes/"

// object is a decoded manifest.
type object = map[string]any

// at returns the value at a path in a manifest.
func at(o any, path ...any) any {
	for _, p := range path {
		switch p := p.(type) {
		case string:
			o = o.(object)[p]
		case int:
			o = o.([]any)[p]
		}
	}
	return o
}

// TestExample checks that the API server accepts the manifests without warnings under the restricted Pod Security
// Standard, that a member becomes the leader with only its service account's permissions, and that the Service points
// to it.
func TestExample(t *testing.T) {
	bin := postgrestest.BinDir(t, "17")
	api := kubernetesserver.Start(t, 1)
	api.MustRequest(http.MethodPost, "namespaces", object{"metadata": object{"name": "demo",
		"labels": object{"pod-security.kubernetes.io/enforce": "restricted"}}}, nil)
	members := create(t, api)
	spec := at(members, "spec", "template", "spec").(object)
	spec["volumes"] = append(spec["volumes"].([]any), object{"name": "data", "emptyDir": object{}})
	api.MustRequest(http.MethodPost, "namespaces/demo/pods?fieldValidation=Strict", object{"spec": spec,
		"metadata": object{"name": "demo-0", "labels": at(members, "spec", "template", "metadata", "labels")}}, nil)

	dir, rest := t.TempDir(), fmt.Sprintf("127.0.0.1:%d", postgrestest.FreePort(t))
	server := fmt.Sprintf("127.0.0.1:%d", postgrestest.FreePort(t))
	var log bytes.Buffer
	settings, err := os.ReadFile(example + "pgregent.yml")
	require.NoError(t, err)
	ours := "postgresql: {parameters: {unix_socket_directories: " + dir + "}}"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "1.yml"), settings, 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "2.yml"), []byte(ours), 0o600))
	kubeconfig := writeKubeconfig(t, api)
	daemon := exec.Command(rig.ProgramPath("pgregent"), "run", dir)
	daemon.Stdout, daemon.Stderr = &log, &log
	daemon.Env = append(environment(at(spec, "containers", 0, "env").([]any)), "KUBECONFIG="+kubeconfig,
		"PATH="+bin+":"+os.Getenv("PATH"), "PATRONI_POSTGRESQL_DATA_DIR="+filepath.Join(dir, "data"),
		"PATRONI_POSTGRESQL_LISTEN="+server, "PATRONI_POSTGRESQL_CONNECT_ADDRESS="+server,
		"PATRONI_RESTAPI_LISTEN="+rest, "PATRONI_RESTAPI_CONNECT_ADDRESS="+rest)
	require.NoError(t, daemon.Start())
	defer func() {
		_ = daemon.Process.Kill()
		if t.Failed() {
			t.Log(log.String())
		}
	}()
	var slice, pod object
	rig.Eventually(t, time.Minute, "the member is ready and the Service points to it", func() bool {
		res, err := http.Get("http://" + rest + "/readiness")
		if err != nil {
			return false
		}
		_, _ = io.Copy(io.Discard, res.Body)
		_ = res.Body.Close()
		return res.StatusCode == http.StatusOK &&
			api.Request(http.MethodGet, "/apis/discovery.k8s.io/v1/namespaces/demo/endpointslices/demo", nil,
				&slice) == nil &&
			strings.Contains(fmt.Sprint(slice["endpoints"]), podIP)
	})
	require.Equal(t, []any{podIP}, at(slice, "endpoints", 0, "addresses"))
	rig.Eventually(t, time.Minute, "the Pod is labeled as primary", func() bool {
		api.MustRequest(http.MethodGet, "namespaces/demo/pods/demo-0", nil, &pod)
		return at(pod, "metadata", "labels", "role") == "primary"
	})
	list := exec.Command(rig.ProgramPath("pgregent"), "-c", example+"pgregent.yml", "list") // outside any Pod
	list.Env = []string{"KUBECONFIG=" + kubeconfig, "PATRONI_KUBERNETES_NAMESPACE=demo"}
	out, err := list.CombinedOutput()
	require.NoError(t, err, string(out))
	require.Regexp(t, `demo-0 .* Leader `, string(out))

	require.NoError(t, daemon.Process.Signal(syscall.SIGTERM))
	require.NoError(t, daemon.Wait())
	require.NotContains(t, log.String(), "lacks an RBAC permission")
	deleteCluster(t, api)
}

// deleteCluster deletes the cluster as docs/kubernetes.md describes. A new cluster would mistake any leftovers for its own
// state.
func deleteCluster(t *testing.T, api *kubernetesserver.Cluster) {
	t.Helper()
	for _, kind := range []string{"/api/v1/namespaces/demo/configmaps",
		"/apis/discovery.k8s.io/v1/namespaces/demo/endpointslices"} {
		api.MustRequest(http.MethodDelete, kind+"?labelSelector=cluster-name%3Ddemo", nil, nil)
		var left object
		api.MustRequest(http.MethodGet, kind, nil, &left)
		require.Empty(t, left["items"], kind)
	}
}

// create applies the manifests and returns the one for the members.
func create(t *testing.T, api *kubernetesserver.Cluster) (members object) {
	t.Helper()
	for _, file := range []string{"access.yaml", "services.yaml", "members.yaml"} {
		text, err := os.ReadFile(example + file)
		require.NoError(t, err)
		for all := yaml.NewDecoder(bytes.NewReader(text)); ; {
			var o object
			if err := all.Decode(&o); err == io.EOF {
				break
			} else {
				require.NoError(t, err, file)
			}
			group := "/apis/"
			if o["apiVersion"] == "v1" {
				group = "/api/"
			}
			api.MustRequest(http.MethodPost, fmt.Sprintf("%s%s/namespaces/demo/%ss?fieldValidation=Strict", group,
				o["apiVersion"], strings.ToLower(o["kind"].(string))), o, nil)
			if o["kind"] == "StatefulSet" {
				members = o
			}
		}
	}
	return members
}

// podIP is a fake address, because the API server rejects loopback addresses.
const podIP = "10.0.0.7"

// environment resolves a container's env list as a kubelet would.
func environment(vars []any) (all []string) {
	for _, v := range vars {
		name, value := at(v, "name").(string), fmt.Sprint(at(v, "value"))
		if from, ok := at(v, "valueFrom").(object); ok {
			value = "a-secret"
			if field, ok := from["fieldRef"].(object); ok {
				value = map[any]string{"status.podIP": podIP, "metadata.name": "demo-0",
					"metadata.namespace": "demo"}[field["fieldPath"]]
			}
		}
		all = append(all, name+"="+strings.ReplaceAll(value, "$(POD_IP)", podIP))
	}
	return append(all, "PATRONI_KUBERNETES_POD_IP="+podIP)
}

// writeKubeconfig writes a kubeconfig file for the members' service account and returns its path.
func writeKubeconfig(t *testing.T, api *kubernetesserver.Cluster) string {
	t.Helper()
	var response object
	api.MustRequest(http.MethodPost, "namespaces/demo/serviceaccounts/demo/token", object{"spec": object{}}, &response)
	server := object{"server": api.URLs()[0], "certificate-authority": api.CACert()}
	text, err := yaml.Marshal(object{
		"users":           []any{object{"name": "demo", "user": object{"token": at(response, "status", "token")}}},
		"clusters":        []any{object{"name": "demo", "cluster": server}},
		"contexts":        []any{object{"name": "demo", "context": object{"cluster": "demo", "user": "demo"}}},
		"current-context": "demo",
	})
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "kubeconfig")
	require.NoError(t, os.WriteFile(file, text, 0o600))
	return file
}
