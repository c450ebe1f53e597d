package kubernetes

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// Service is the address at which clients reach this member while it is the leader. With Endpoints, the write that
// makes it the leader also redirects clients, because both are in the same object.
type Service struct {
	Pod   string // name of the member's Pod
	IP    string // address of the Pod
	Ports []Port
	// Name is a Service without a selector, whose EndpointSlice the leader maintains. Leave it empty with Endpoints,
	// whose Service is named after the scope.
	Name string
}

// Port is a port of the Service.
type Port struct {
	Name     string `json:"name,omitempty"`
	Port     int    `json:"port"`
	Protocol string `json:"protocol,omitempty"`
}

// writtenSubsets are the subsets of the leader object at the resourceVersion that a write of this Store produced.
type writtenSubsets struct {
	version string
	subsets any
}

// writeLeaderObject is like writeObject, but omits subsets that the object is known to have, because nobody has written
// it since this Store set them.
func (s *Store) writeLeaderObject(ctx context.Context, was object, change map[string]*string, subsets any) (object, error) {
	send := subsets
	if last := s.lastSubsets.Load(); last != nil && last.version == was.Metadata.Version && reflect.DeepEqual(last.subsets, subsets) {
		send = nil
	}
	o, err := s.writeObject(ctx, leaderObjectSuffix, was, change, send)
	if err == nil {
		s.lastSubsets.Store(&writtenSubsets{o.Metadata.Version, subsets})
	}
	return o, err
}

// endpointSubsets returns the Endpoints subsets for a transaction, or nil to leave them unchanged. It returns them
// for each renewal too, so that a change by another program is reverted.
func (s *Store) endpointSubsets(c *clusterView, next txnLog, ops []dcs.Op) any {
	if s.config.Service == nil || !s.config.UseEndpoints {
		return nil
	}
	for _, o := range ops {
		if o.Key == annotationLeader && o.Delete {
			return []any{}
		}
	}
	if s.ownSession(next.Keys[annotationLeader].Session) == nil {
		return nil
	}
	v := s.config.Service
	return []any{map[string]any{"ports": v.Ports, "addresses": []any{map[string]any{"ip": v.IP,
		"targetRef": v.podReference(s.config.namespace(), c.pods[v.Pod].Metadata.UID)}}}}
}

const (
	// sliceRefreshInterval is how often the leader rewrites its EndpointSlice, to revert external changes.
	sliceRefreshInterval = 30 * time.Second
	// sliceWriteTimeout limits a write of the EndpointSlice, so that it does not arrive after that of the next leader.
	sliceWriteTimeout = 5 * time.Second
)

// endpointSliceState tracks this Store's writes of the Service's EndpointSlice.
type endpointSliceState struct {
	leaderKeyVersion uint64        // version of the leader key at the last write
	lastWriteAt      time.Duration // time of the last write; 0 if never
	writtenTwice     bool          // written twice for this version; see refreshInterval
	writeInFlight    bool          // a write is in flight
	lastErr          error         // of the last attempt
	writers          sync.WaitGroup
}

// refreshInterval returns the time until the next write. On a slow server, the previous leader's last write may arrive
// after this leader's first, so the second write follows as soon as that one must have timed out.
func (p *endpointSliceState) refreshInterval() time.Duration {
	if p.writtenTwice {
		return sliceRefreshInterval
	}
	return sliceWriteTimeout + time.Second
}

// updateEndpointSlice points the Service's EndpointSlice at this member, in the background. Unlike Endpoints, it is
// written on a leader change and not on each renewal: every write makes all nodes rebuild their routing rules, which
// can delay a failover by a second.
func (s *Store) updateEndpointSlice(next txnLog) {
	v, e := s.config.Service, next.Keys[annotationLeader]
	if v == nil || v.Name == "" || s.config.UseEndpoints {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p, now := &s.endpointSliceState, s.clock.Now()
	if s.ownSessions[e.Session] == nil || p.writeInFlight || p.leaderKeyVersion == e.Version && now-p.lastWriteAt < p.refreshInterval() {
		return
	}
	p.writeInFlight = true
	p.writers.Go(func() {
		ctx, cancel := context.WithTimeout(s.ctx, sliceWriteTimeout)
		defer cancel()
		_, err := s.call(ctx, hedged.Idempotent, request{method: http.MethodPatch, apiGroup: "/apis/discovery.k8s.io/v1",
			path: "endpointslices/" + v.Name, query: url.Values{"fieldManager": {"pgregent"}, "force": {"true"}},
			contentType: formatApply, body: v.endpointSlice(s.config.namespace(), s.config.labels())})
		s.mu.Lock()
		defer s.mu.Unlock()
		known := p.lastErr != nil
		if p.writeInFlight, p.lastErr = false, err; err == nil {
			p.writtenTwice, p.leaderKeyVersion, p.lastWriteAt = p.leaderKeyVersion == e.Version, e.Version, now
		} else if s.ctx.Err() == nil && !known { // from now on Problems reports it
			s.config.Logger.Warn("kubernetes: failed to point the Service at this member", "service", v.Name,
				"error", err)
		}
	})
}

// endpointSlice returns the EndpointSlice for this member. It has the cluster's labels, so that one selector deletes
// all the cluster's objects.
func (v *Service) endpointSlice(namespace string, labels map[string]string) any {
	labels["kubernetes.io/service-name"], labels["endpointslice.kubernetes.io/managed-by"] = v.Name, "pgregent"
	family := "IPv4"
	if strings.Contains(v.IP, ":") {
		family = "IPv6"
	}
	return map[string]any{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": family,
		"metadata": map[string]any{"name": v.Name, "labels": labels},
		"endpoints": []any{map[string]any{"addresses": []string{v.IP}, "conditions": map[string]any{"ready": true},
			"targetRef": v.podReference(namespace, "")}},
		"ports": v.Ports}
}

// podReference returns a reference to the Pod. uid may be empty.
func (v *Service) podReference(namespace, uid string) any {
	all := map[string]any{"kind": "Pod", "namespace": namespace, "name": v.Pod}
	if uid != "" {
		all["uid"] = uid
	}
	return all
}

// podLabelPatch returns the patch operations that update a Pod's labels for the value of its member key.
func (s *Store) podLabelPatch(c *clusterView, name string, value []byte) (all []jsonPatchOp) {
	if s.config.Label == nil {
		return nil
	}
	has := c.pods[name].Metadata.Labels
	want := s.config.Label(value, string(c.items[annotationLeader].Value) == name)
	for _, label := range slices.Sorted(maps.Keys(want)) {
		path := "/metadata/labels/" + strings.NewReplacer("~", "~0", "/", "~1").Replace(label)
		switch was, exists := has[label]; {
		case want[label] != "" && was != want[label]:
			all = append(all, jsonPatchOp{Op: "add", Path: path, Value: want[label]})
		case want[label] == "" && exists:
			all = append(all, jsonPatchOp{Op: "remove", Path: path})
		}
	}
	return all
}
