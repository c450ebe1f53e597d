package kubernetes

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"
)

// The name suffixes of a cluster's objects (reference section 1.10). The root holds the leader key and the transaction
// log; as a ConfigMap it is named <scope>-leader.
const (
	root       = ""
	config     = "-config"
	failover   = "-failover"
	syncObject = "-sync"
	sessions   = "-sessions"
)

// parts returns all name suffixes.
func parts() []string { return []string{root, config, failover, syncObject, sessions} }

const membersPrefix = "members/"

func isMember(key string) bool { return strings.HasPrefix(key, membersPrefix) }

// location describes where Patroni stores a key.
type location struct {
	object string

	// fields are the annotations that make up the value. A single field holds the value as text; several are the
	// members of a JSON object.
	fields []field

	// related are annotations that describe the value but are not part of it.
	related []string
}

// field is a member of a JSON object. Its annotation holds the string itself if text is set, and JSON otherwise.
type field struct {
	name string
	text bool
}

// The annotations of the leader key.
const (
	leader        = "leader"
	acquired      = "acquireTime"
	renewed       = "renewTime"
	annotationTTL = "ttl"
	transitions   = "transitions"
)

// keyLocations returns the locations of Patroni's keys and of the lease record, which must change atomically with the
// leader key. All other keys are in the transaction log.
func keyLocations() map[string]location {
	one := func(object, name string, related ...string) location {
		return location{object: object, fields: []field{{name, true}}, related: related}
	}
	return map[string]location{
		"leader":     one(root, leader, acquired, renewed, annotationTTL, transitions),
		"lease":      one(root, "lease"),
		"failsafe":   one(root, "failsafe"),
		"status":     {object: root, fields: []field{{"optime", false}, {"slots", false}, {"retain_slots", false}}},
		"config":     one(config, "config"),
		"initialize": one(config, "initialize"),
		"history":    one(config, "history"),
		"failover":   {object: failover, fields: []field{{"leader", true}, {"member", true}, {"scheduled_at", true}}},
		"sync":       {object: syncObject, fields: []field{{"leader", true}, {"quorum", false}, {"sync_standby", true}}},
	}
}

// knownLocations is the read-only result of keyLocations.
var knownLocations = keyLocations()

// encode returns the annotations for a value. A nil entry removes the annotation.
func (p location) encode(value []byte) map[string]*string {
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
		if f.text && json.Unmarshal(raw, &text) != nil {
			continue
		}
		all[f.name] = &text
	}
	return all
}

// decode returns the value that the annotations represent, and whether there is one.
func (p location) decode(annotations map[string]string) (value []byte, ok bool) {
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
		if f.text || !json.Valid([]byte(text)) {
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

// sum returns the checksum of a key's annotations, including the related ones, to detect writes by other programs.
func (p location) sum(annotations map[string]string) uint32 {
	h := fnv.New64a()
	for _, f := range p.fields {
		add(h, annotations, f.name)
	}
	for _, name := range p.related {
		add(h, annotations, name)
	}
	return foldChecksum(h.Sum64())
}

// add hashes one annotation or its absence.
func add(h interface{ Write([]byte) (int, error) }, annotations map[string]string, name string) {
	text, ok := annotations[name]
	_, _ = fmt.Fprintf(h, "%v %d %s ", ok, len(text), text)
}

// changed returns a copy of annotations with change applied. A nil entry deletes.
func changed(annotations map[string]string, change map[string]*string) map[string]string {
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

// validKey reports whether key can be sent to the API.
func validKey(key string) bool { return utf8.ValidString(key) }

// sorted returns the keys of m in order.
func sorted[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
