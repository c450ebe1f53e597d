package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// maxAnnotationBytes is the server's limit on an object's annotations, including their names.
const maxAnnotationBytes = 256 << 10

// ensureObjectsWritable ensures, before a transaction commits, that the objects that it changes after its commit point
// can be written. A quota, an RBAC role or the size limit may prevent that, and a committed change that cannot be written
// would make the cluster's keys unreadable.
func (s *Store) ensureObjectsWritable(ctx context.Context, c *clusterView, next txnLog) (*clusterView, error) {
	for _, name := range slices.Sorted(maps.Keys(next.Ahead)) {
		was, size := c.objects[name], len(txnLogAnnotation)+len(strconv.FormatUint(next.At, 10))
		for annotation, text := range withAnnotationChanges(was.Metadata.Annotations, next.Ahead[name]) {
			if annotation != txnLogAnnotation {
				size += len(annotation) + len(text)
			}
		}
		if size > maxAnnotationBytes {
			return nil, fmt.Errorf("%w: the annotations of %s would have %d bytes, the limit is %d", dcs.ErrTooLarge,
				s.objectName(name), size, maxAnnotationBytes)
		}
		if was.Metadata.Version == "" {
			o, err := s.writeObject(ctx, name, was, nil, nil)
			if err != nil {
				return nil, err
			}
			c = c.withObject(name, o)
		}
	}
	return c, nil
}

// missingLabels returns the cluster labels that an object is missing. Objects are found by these labels.
func (s *Store) missingLabels(o object) map[string]string {
	all := s.config.labels()
	maps.DeleteFunc(all, func(name, value string) bool { return o.Metadata.Labels[name] == value })
	return all
}

// restoreLabels restores the labels of an existing object. Applying a manifest can remove them, which makes the object
// look deleted. It returns errObjectModified if the object can now be found. An object with different label values
// belongs to another cluster or to members with other settings, and is left alone to avoid fighting over it.
func (s *Store) restoreLabels(ctx context.Context, name string) error {
	path := s.objectKind + "/" + s.objectName(name)
	a, err := s.call(ctx, hedged.ReadOnly, request{method: http.MethodGet, path: path})
	if errors.Is(err, errObjectNotFound) {
		return nil
	}
	missing := s.missingLabels(a.object)
	for label, want := range missing {
		if has, exists := a.Metadata.Labels[label]; exists && err == nil {
			return fmt.Errorf("%s has the label %s: %q, but this cluster uses %q: if the object belongs to another "+
				"cluster, rename one of the clusters; otherwise set the same kubernetes.labels on all members", path, label, has, want)
		}
	}
	if err == nil && len(missing) > 0 {
		_, err = s.call(ctx, hedged.Idempotent, request{method: http.MethodPatch, path: path, contentType: formatMergePatch,
			body: map[string]any{"metadata": map[string]any{"labels": missing, "resourceVersion": a.Metadata.Version}}})
		if err == nil {
			s.config.Logger.WarnContext(ctx, "kubernetes: restored labels that were removed from an object",
				"object", path, "labels", missing)
		}
	}
	if err == nil {
		err = errObjectModified
	}
	return err
}

// relabelMissingObjects checks whether objects that disappeared from the list have only lost their labels.
func (s *Store) relabelMissingObjects(ctx context.Context, c *clusterView) error {
	s.mu.Lock()
	last := s.cachedView
	s.mu.Unlock()
	if last == nil {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(last.objects)) {
		if _, exists := c.objects[name]; !exists && last.objects[name].resourceVersion() <= parseResourceVersion(c.objectsVersion) {
			if err := s.restoreLabels(ctx, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkMembersUseSameObjectKind fails if other members store the keys in the other kind of object and none uses this
// kind. The same Pods would otherwise form two clusters, each with a leader.
func (s *Store) checkMembersUseSameObjectKind() (err error) {
	for name, pod := range s.latestView().pods {
		b, broken := decodeTxnLog(pod.Metadata.Annotations[txnLogAnnotation])
		switch own := s.config.Service != nil && s.config.Service.Pod == name; {
		case broken != nil || b.Kind == "" || own:
		case b.Kind == s.objectKind:
			return nil
		default:
			err = fmt.Errorf("%s stores this cluster's keys in %s, but this member is configured for %s: "+
				"set use_endpoints to the same value on all members. To change it, delete the Pods of all members before any "+
				"starts with the new value", name, b.Kind, s.objectKind)
		}
	}
	return err
}
