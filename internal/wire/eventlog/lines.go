package eventlog

import (
	"bytes"
	"encoding/json"
	"iter"
	"time"

	"github.com/pgregent/pgregent/ha/events"
)

// Lines is a sequence of events in JSON Lines format, as members store and send them. It is one contiguous allocation,
// about a third the size of the decoded events.
type Lines []byte

// Parse decodes the events, skipping corrupt lines.
func (l Lines) Parse() []events.Event {
	all := make([]events.Event, 0, bytes.Count(l, []byte("\n")))
	texts := map[string]string{} // intern the strings, most of which repeat
	once := func(text *string) {
		if _, known := texts[*text]; !known {
			texts[*text] = *text
		}
		*text = texts[*text]
	}
	for line := range bytes.Lines(l) {
		var e events.Event
		if json.Unmarshal(line, &e) == nil && e.Kind != "" {
			once(&e.Member)
			once(&e.Kind)
			once(&e.Other)
			once(&e.Reason)
			once(&e.Detail)
			all = append(all, e)
		}
	}
	return all
}

// Header holds the time, member and kind of an event.
type Header struct {
	At     time.Time `json:"at"`
	Member string    `json:"member"`
	Kind   string    `json:"kind"`
}

// Headers iterates over the lines, without their newlines, and the Header of each. A corrupt line has a zero Header.
func (l Lines) Headers() iter.Seq2[Header, []byte] {
	return func(yield func(Header, []byte) bool) {
		var h Header
		for line := range bytes.Lines(l) {
			if h = (Header{}); json.Unmarshal(line, &h) != nil || h.Kind == "" {
				h = Header{}
			}
			if !yield(h, bytes.TrimSuffix(line, []byte("\n"))) {
				return
			}
		}
	}
}
