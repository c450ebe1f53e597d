package check_test

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// series maps a metric name with labels to its samples, one per scrape. An empty string is a missing sample.
type series map[string][]string

// add records a GET /metrics response, adding the job and instance labels as Prometheus does.
func (s series) add(at int, name string, text []byte) {
	for line := range bytes.Lines(text) {
		line := strings.TrimSpace(string(line))
		i := strings.LastIndex(line, " ")
		if strings.HasPrefix(line, "#") || i < 0 {
			continue
		}
		key := strings.Replace(line[:i], "{", fmt.Sprintf("{job=%q,instance=%q,", "pgregent", name+":8008"), 1)
		for len(s[key]) < at {
			s[key] = append(s[key], "")
		}
		s[key] = append(s[key], line[i+1:])
	}
}

func (s series) scrapes() (n int) {
	for _, values := range s {
		n = max(n, len(values))
	}
	return n
}

// yaml formats the named metrics as promtool input series. A series that disappears is marked stale at the next scrape.
func (s series) yaml(names map[string]bool) string {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(s)) {
		if name, _, _ := strings.Cut(key, "{"); !names[name] {
			continue
		}
		fmt.Fprintf(&b, "      - series: '%s'\n        values: '", key)
		for i := range s.scrapes() {
			switch values := s[key]; {
			case i < len(values) && values[i] != "":
				fmt.Fprint(&b, values[i], " ")
			case i > 0 && i <= len(values) && values[i-1] != "":
				fmt.Fprint(&b, "stale ")
			default:
				fmt.Fprint(&b, "_ ")
			}
		}
		fmt.Fprintln(&b, "'")
	}
	return b.String()
}
