package kubernetes

import (
	"encoding/json"
	"hash/fnv"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/dcs"
)

// clusterView holds the cluster's objects from one list request and its Pods from another.
type clusterView struct {
	objects       map[string]object // by name suffix
	pods          map[string]object // by name
	txnLog        txnLog
	items         map[string]dcs.Item // by full key
	newestVersion int64               // the highest resourceVersion of an object

	objectsVersion, podsVersion string // resourceVersions of the two lists
}

// annotations returns an object's annotations, including the changes that are committed in the transaction log but not
// yet written to the object.
func (c *clusterView) annotations(name string) map[string]string {
	o := c.objects[name]
	if change, ok := c.txnLog.Ahead[name]; ok && lastAppliedTxn(o) < c.txnLog.At {
		return withAnnotationChanges(o.Metadata.Annotations, change)
	}
	return o.Metadata.Annotations
}

// entries returns the txnLogEntry of each key, from the transaction log or from the key's entryAnnotation. If both have
// one, the log's entry is used. It means that another program has overwritten the key; see planLeaderObjectUpdate.
func (c *clusterView) entries() map[string]txnLogEntry {
	all := make(map[string]txnLogEntry)
	for key, p := range knownLocations {
		// Without a readable entry, the key counts as written by another program.
		b, err := decodeTxnLog(c.annotations(p.objectSuffix)[entryAnnotation(key)])
		if e, ok := b.Keys[key]; ok && err == nil {
			all[key] = e
		}
	}
	maps.Copy(all, c.txnLog.Keys)
	return all
}

// objectsWithPendingChanges returns the objects to which committed changes have not been written yet.
func (c *clusterView) objectsWithPendingChanges() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(c.txnLog.Ahead)) {
		if lastAppliedTxn(c.objects[name]) < c.txnLog.At {
			names = append(names, name)
		}
	}
	return names
}

// hasSession reports whether a session exists. Keys bound to one that does not are absent, whatever the objects contain.
func (c *clusterView) hasSession(session string) bool {
	_, ok := c.objects[sessionsSuffix].Metadata.Annotations[session]
	return ok
}

// keysOfSession returns the keys that are bound to a session.
func (c *clusterView) keysOfSession(session string) (keys []string) {
	all := *c
	all.buildItemsFromObjects(func(map[string]string) bool { return true })
	for _, key := range slices.Sorted(maps.Keys(all.items)) {
		if all.items[key].Session == session {
			keys = append(keys, key)
		}
	}
	return keys
}

// leaderTTLAnnotation returns the ttl annotation for Patroni members, in seconds, after ops are applied. It is the TTL
// of the lease record or, without one, of the leader's session.
func (c *clusterView) leaderTTLAnnotation(ops []dcs.Op) *string {
	text, ttl := []byte(c.objects[leaderObjectSuffix].Metadata.Annotations["lease"]), defaultPatroniTTL.Seconds()
	for _, o := range ops {
		switch o.Key {
		case "lease":
			text = o.Value
		case annotationLeader:
			if given, ok := sessionTTL(c.objects[sessionsSuffix].Metadata.Annotations[o.Session]); ok {
				ttl = given.Seconds()
			}
		}
	}
	var record struct {
		TTL float64 `json:"ttl"`
	}
	if json.Unmarshal(text, &record) == nil && record.TTL > 0 {
		ttl = record.TTL
	}
	return new(strconv.Itoa(int(math.Ceil(ttl))))
}

// buildItemsFromObjects derives the keys from the objects. gone reports whether a Patroni leader has expired.
func (c *clusterView) buildItemsFromObjects(gone func(annotations map[string]string) bool) {
	c.items = make(map[string]dcs.Item)
	put := func(key string, value []byte, version uint64, session string) {
		c.items[key] = dcs.Item{Key: key, Value: value, Version: dcs.Version(version), Session: session}
	}
	entries := c.entries()
	for key, e := range entries {
		_, ok := knownLocations[key]
		_, pod := c.podOfKey(key)
		if !ok && !pod && e.Value != nil && (e.Session == "" || c.hasSession(e.Session)) {
			put(key, *e.Value, e.Version, e.Session)
		}
	}
	for key, p := range knownLocations {
		annotations := c.annotations(p.objectSuffix)
		value, exists := p.decode(annotations)
		e, logged := entries[key]
		switch {
		case logged && e.Sum == p.checksum(annotations):
			if e.Value != nil {
				value = *e.Value
			}
			if e.Session == "" || c.hasSession(e.Session) {
				put(key, value, e.Version, e.Session)
			}
		case !exists:
		case key != annotationLeader:
			put(key, value, c.externallyWrittenKeyVersion(p, annotations), "")
		case len(value) > 0 && !gone(annotations):
			put(key, value, c.externallyWrittenKeyVersion(p, annotations), patroniSessionPrefix+string(value))
		}
	}
	for name, pod := range c.pods {
		if text, ok := pod.Metadata.Annotations[annotationStatus]; ok {
			c.readMemberKey(name, text, pod, put)
		}
	}
}

// externallyWrittenKeyVersion returns the version of a key that another program wrote. For the leader key it ignores
// renewTime, because a renewal is not a new leader. For other keys, any write to the object counts as a new value.
func (c *clusterView) externallyWrittenKeyVersion(p keyLocation, annotations map[string]string) uint64 {
	h := fnv.New64a()
	if p.fields[0].name == annotationLeader && p.objectSuffix == leaderObjectSuffix {
		for _, name := range []string{annotationLeader, annotationAcquireTime, annotationTransitions} {
			hashAnnotation(h, annotations, name)
		}
	} else {
		hashAnnotation(h, map[string]string{"": c.objects[p.objectSuffix].Metadata.Version}, "")
	}
	return externalWriteVersion(h.Sum64())
}

// patroniSessionPrefix starts the placeholder session ID of a Patroni leader, which has no real session.
const patroniSessionPrefix = "patroni/"

// annotationStatus is the annotation of a Pod that holds the member's key.
const annotationStatus = "status"

// memberKeyChecksum returns the checksum of a member key in a Pod.
func memberKeyChecksum(text string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(text))
	return h.Sum64()
}

// readMemberKey reads a member key from its Pod.
func (c *clusterView) readMemberKey(name, text string, pod object, put func(string, []byte, uint64, string)) {
	sum := memberKeyChecksum(text)
	b, err := decodeTxnLog(pod.Metadata.Annotations[txnLogAnnotation])
	e := b.Keys[name]
	switch {
	case err != nil || e.Sum != foldChecksum(sum):
		put(membersPrefix+name, []byte(text), externalWriteVersion(sum), "")
	case e.Session == "" || c.hasSession(e.Session):
		value := []byte(text)
		if e.Value != nil {
			value = *e.Value
		}
		put(membersPrefix+name, value, e.Version, e.Session)
	default:
		delete(c.items, membersPrefix+name)
	}
}

// podOfKey returns the Pod that holds a key, if any.
func (c *clusterView) podOfKey(key string) (name string, ok bool) {
	name, ok = strings.CutPrefix(key, membersPrefix)
	if ok {
		_, ok = c.pods[name]
	}
	return name, ok
}

// withObject returns a copy of the view with one object replaced.
func (c *clusterView) withObject(name string, o object) *clusterView {
	next := *c
	next.objects = maps.Clone(c.objects)
	next.objects[name] = o
	return &next
}

// withPod returns a copy of the view with one Pod replaced.
func (c *clusterView) withPod(pod object) *clusterView {
	next := *c
	next.pods = maps.Clone(c.pods)
	next.pods[pod.Metadata.Name] = pod
	return &next
}
