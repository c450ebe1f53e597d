package kubernetes

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"strings"
)

// The name suffixes of a cluster's objects. The leader object holds the leader key and the transaction log; as a
// ConfigMap it is named <scope>-leader.
const (
	leaderObjectSuffix = ""
	configSuffix       = "-config"
	failoverSuffix     = "-failover"
	syncSuffix         = "-sync"
	sessionsSuffix     = "-sessions"
)

// objectSuffixes returns all name suffixes.
func objectSuffixes() []string {
	return []string{leaderObjectSuffix, configSuffix, failoverSuffix, syncSuffix, sessionsSuffix}
}

const membersPrefix = "members/"

func isMemberKey(key string) bool { return strings.HasPrefix(key, membersPrefix) }

// keyLocation describes the annotations in which a key is stored.
type keyLocation struct {
	objectSuffix string

	// fields are the annotations that make up the value. A single field holds the value as text; several are the
	// members of a JSON object.
	fields []annotationField

	// relatedAnnotations are annotations that describe the value but are not part of it.
	relatedAnnotations []string
}

// annotationField is a member of a JSON object. Its annotation holds the string itself if text is set, and JSON
// otherwise.
type annotationField struct {
	name     string
	isString bool
}

// The annotations of the leader key.
const (
	annotationLeader      = "leader"
	annotationAcquireTime = "acquireTime"
	annotationRenewTime   = "renewTime"
	annotationTTL         = "ttl"
	annotationTransitions = "transitions"
)

// keyLocations returns the locations of Patroni's keys, of the lease record, which must change atomically with the
// leader key, and of the keys that only reports read, which would otherwise be sent with every renewal. All other keys
// are in the transaction log.
func keyLocations() map[string]keyLocation {
	one := func(object, name string, related ...string) keyLocation {
		return keyLocation{objectSuffix: object, fields: []annotationField{{name, true}}, relatedAnnotations: related}
	}
	return map[string]keyLocation{
		"leader":     one(leaderObjectSuffix, annotationLeader, annotationAcquireTime, annotationRenewTime, annotationTTL, annotationTransitions),
		"lease":      one(leaderObjectSuffix, "lease"),
		"failsafe":   one(leaderObjectSuffix, "failsafe"),
		"status":     {objectSuffix: leaderObjectSuffix, fields: []annotationField{{"optime", false}, {"slots", false}, {"retain_slots", false}, {"current_site", true}}},
		"config":     one(configSuffix, "config"),
		"initialize": one(configSuffix, "initialize"),
		"history":    one(configSuffix, "history"),
		"failover":   {objectSuffix: failoverSuffix, fields: []annotationField{{"leader", true}, {"member", true}, {"scheduled_at", true}, {"site", true}}},
		"sync":       {objectSuffix: syncSuffix, fields: []annotationField{{"leader", true}, {"quorum", false}, {"sync_standby", true}}},

		"backups":       one(configSuffix, "backups"),
		"config_author": one(configSuffix, "config_author"),
		"seen_members":  one(configSuffix, "seen_members"),
	}
}

// knownLocations is the read-only result of keyLocations.
var knownLocations = keyLocations()

// encode returns the annotations for a value. A nil entry removes the annotation.
func (p keyLocation) encode(value []byte) map[string]*string {
	all := make(map[string]*string, len(p.fields))
	if len(p.fields) == 1 {
		text := strings.ToValidUTF8(string(value), "?")
		all[p.fields[0].name] = &text
		return all
	}
	var parsed map[string]json.RawMessage
	_ = json.Unmarshal(value, &parsed) // a value that the annotations cannot express is kept in the log
	for _, f := range p.fields {
		all[f.name] = nil
		raw, ok := parsed[f.name]
		if !ok || string(raw) == "null" {
			continue
		}
		text := string(raw)
		if f.isString && json.Unmarshal(raw, &text) != nil {
			continue
		}
		all[f.name] = &text
	}
	return all
}

// decode returns the value that the annotations represent, and whether there is one.
func (p keyLocation) decode(annotations map[string]string) (value []byte, ok bool) {
	if len(p.fields) == 1 {
		text, ok := annotations[p.fields[0].name]
		return []byte(text), ok
	}
	var b bytes.Buffer
	for _, f := range p.fields {
		text, exists := annotations[f.name]
		if !exists {
			continue
		}
		if f.isString || !json.Valid([]byte(text)) {
			quoted, _ := json.Marshal(text) // cannot fail
			text = string(quoted)
		}
		fmt.Fprintf(&b, ",%q:%s", f.name, text)
	}
	if b.Len() == 0 {
		return nil, false
	}
	return append(append([]byte{'{'}, b.Bytes()[1:]...), '}'), true
}

// checksum returns the checksum of a key's annotations, including the related ones, to detect writes by other programs.
func (p keyLocation) checksum(annotations map[string]string) uint32 {
	h := fnv.New64a()
	for _, f := range p.fields {
		hashAnnotation(h, annotations, f.name)
	}
	for _, name := range p.relatedAnnotations {
		hashAnnotation(h, annotations, name)
	}
	return foldChecksum(h.Sum64())
}

// hashAnnotation hashes one annotation or its absence.
func hashAnnotation(h interface{ Write([]byte) (int, error) }, annotations map[string]string, name string) {
	text, ok := annotations[name]
	_, _ = fmt.Fprintf(h, "%v %d %s ", ok, len(text), text)
}

// withAnnotationChanges returns a copy of annotations with change applied. A nil entry deletes.
func withAnnotationChanges(annotations map[string]string, change map[string]*string) map[string]string {
	all := maps.Clone(annotations)
	if all == nil {
		all = make(map[string]string)
	}
	for name, text := range change {
		if text == nil {
			delete(all, name)
		} else {
			all[name] = *text
		}
	}
	return all
}
