package kubernetes

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// podIdentity returns "name/UID", which distinguishes a Pod from its replacement, or "" for the zero object. The UID is
// abbreviated, because every renewal sends it to every member.
func podIdentity(pod object) string {
	if pod.Metadata.UID == "" {
		return ""
	}
	uid, _, _ := strings.Cut(pod.Metadata.UID, "-")
	return pod.Metadata.Name + "/" + uid
}

// ownPodIfLeader returns the identity of this member's Pod if the member has the leader key in the log, or else "".
func (s *Store) ownPodIfLeader(log txnLog) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ownSessions[log.Keys[annotationLeader].Session] == nil {
		return ""
	}
	return s.ownPod
}

// isHolderPodDeleted reports whether the API server confirms that the Pod of the lease holder no longer exists. The view
// alone does not prove that: it omits a Pod that has lost its labels, and its Pods may be older than its lease record.
func (s *Store) isHolderPodDeleted(ctx context.Context, c *clusterView) bool {
	holder := c.txnLog.HolderPod
	name, _, _ := strings.Cut(holder, "/")
	if holder == "" || podIdentity(c.pods[name]) == holder {
		return false
	}
	found, err := s.call(ctx, hedged.ReadOnly, request{method: http.MethodGet, path: "pods",
		query: url.Values{"fieldSelector": {"metadata.name=" + name}}})
	return err == nil && (len(found.Items) == 0 || podIdentity(found.Items[0]) != holder)
}
