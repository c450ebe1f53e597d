package stacks

import (
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// podCluster is a cluster whose DCS is a Kubernetes API server. A member's Pod is an object there and a process here.
type podCluster struct {
	*cluster
	api    *kubernetesserver.Cluster
	labels map[string]string // of the Pods
}

// newPodCluster returns a cluster without Pods. Its namespace is named after it.
func newPodCluster(t *testing.T, scope string, labels map[string]string) podCluster {
	api := kubernetesserver.Start(t, 1)
	c := podCluster{api: api, labels: labels,
		cluster: newCluster(t, rig.Options{Scope: scope, StoreType: "kubernetes", Kubernetes: &rig.Kubernetes{Cluster: api}})}
	api.MustRequest(http.MethodDelete, c.path("pods"), nil, nil)
	return c
}

func (c podCluster) path(object string) string { return "namespaces/" + c.Scope + "/" + object }

// setPermissions replaces the members' Role. verbs maps each resource to a list that is separated by spaces.
func (c podCluster) setPermissions(verbs map[string]string) {
	var rules []any
	for resource, list := range verbs {
		rules = append(rules, map[string]any{"apiGroups": []string{""}, "resources": []string{resource}, "verbs": strings.Fields(list)})
	}
	c.api.MustRequest(http.MethodPatch, "/apis/rbac.authorization.k8s.io/v1/"+c.path("roles/member"), map[string]any{"rules": rules}, nil)
}

func (c podCluster) createPod(d *rig.Node) {
	c.api.MustRequest(http.MethodPost, c.path("pods"), map[string]any{
		"metadata": map[string]any{"name": d.Name, "labels": c.labels},
		"spec":     map[string]any{"containers": []any{map[string]any{"name": "postgres", "image": "none"}}},
	}, nil)
	d.Start()
}

// deletePods terminates Pods concurrently. Whatever a container leaves running is killed.
func (c podCluster) deletePods(pods ...*rig.Node) {
	for _, d := range pods {
		_ = d.Cmd.Process.Signal(syscall.SIGTERM)
	}
	for _, d := range pods {
		d.Wait(stepTimeout)
		d.KillMachine()
		c.api.MustRequest(http.MethodDelete, c.path("pods/"+d.Name), nil, nil)
	}
}

// deleteObjects deletes the object named c.Scope+suffix for each suffix, skipping objects that do not exist. resource is
// "endpoints" or "configmaps".
func (c podCluster) deleteObjects(resource string, suffixes ...string) {
	for _, suffix := range suffixes {
		if path := c.path(resource + "/" + c.Scope + suffix); c.api.Request(http.MethodGet, path, nil, nil) == nil {
			c.api.MustRequest(http.MethodDelete, path, nil, nil)
		}
	}
}

// object holds the fields of Pods and Endpoints that operators read.
type object struct {
	Metadata struct{ Labels, Annotations map[string]string }
	Subsets  []struct {
		Addresses []struct{ IP string }
		Ports     []struct{ Name string }
	}
}

// get returns the zero value if the object does not exist.
func (c podCluster) get(name string) (o object) {
	_ = c.api.Request(http.MethodGet, c.path(name), nil, &o)
	return o
}

func (c podCluster) awaitLabel(d *rig.Node, name, value string) {
	c.T.Helper()
	c.await(d.Name+" has the label "+name+"="+value, func() bool { return c.get("pods/" + d.Name).Metadata.Labels[name] == value })
}

// awaitService waits until the cluster's Service points to a member.
func (c podCluster) awaitService(d *rig.Node) {
	c.T.Helper()
	ip := c.expand(d, "{{.PodIP}}")
	c.await("the Service points to "+d.Name, func() bool {
		subsets := c.get("endpoints/" + c.Scope).Subsets
		return len(subsets) == 1 && len(subsets[0].Addresses) == 1 && subsets[0].Addresses[0].IP == ip
	})
}
