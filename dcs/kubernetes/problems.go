package kubernetes

import "fmt"

// Problems returns the conditions that keep clients from reaching this member and need an operator's attention, keyed
// by subject. It sends no request.
func (s *Store) Problems() map[string]string {
	v, all := s.config.Service, make(map[string]string)
	s.mu.Lock()
	defer s.mu.Unlock()
	if v == nil || s.last == nil {
		return nil
	}
	c := s.last
	if f := s.follower; f != nil {
		f.mu.Lock()
		if f.view != nil {
			c = f.view
		}
		f.mu.Unlock()
	}
	if _, there := c.pods[v.Pod]; !there && s.inPod {
		all["pod"] = fmt.Sprintf("no Pod %s has the labels %s, so its role label is not set and Services that select by "+
			"role omit this member; add these labels to the Pod template of the StatefulSet, or correct the kubernetes section",
			v.Pod, s.config.selector().Get("labelSelector"))
	}
	if err := s.sliceState.err; err != nil && s.ownSessions[c.txnLog.Keys[leader].Session] != nil {
		all["service"] = fmt.Sprintf("the Service %s does not route clients to this member, which is the leader: %v", v.Name, err)
	}
	return all
}
