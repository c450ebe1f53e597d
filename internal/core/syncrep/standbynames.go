package syncrep

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

var (
	unquotedNamePattern = regexp.MustCompile(`^[A-Za-z_][A-Za-z_0-9$]*$`)
	countedListPattern  = regexp.MustCompile(`(?is)^\s*(?:(any|first)\s+)?(\d+)\s*\((.*)\)\s*$`)
	listElementPattern  = regexp.MustCompile(`\s*(?:"((?:[^"]|"")*)"|([^\s,"]+))\s*(,|$)`)
)

// FormatStandbyNames formats a as a value of synchronous_standby_names, as Patroni does. If all is true, every member
// must acknowledge a commit; otherwise any Count of them.
func (a Acks) FormatStandbyNames(all bool) string {
	names := make([]string, len(a.Members))
	for i, n := range a.Members {
		names[i] = n
		if !unquotedNamePattern.MatchString(n) || strings.EqualFold(n, "any") || strings.EqualFold(n, "first") {
			names[i] = `"` + strings.ReplaceAll(n, `"`, `""`) + `"`
		}
	}
	list := strings.Join(names, ",")
	switch {
	case a.Count == 0 || len(names) == 0:
		return ""
	case !all:
		return fmt.Sprintf("ANY %d (%s)", a.Count, list)
	case len(names) == 1:
		return list
	}
	return fmt.Sprintf("%d (%s)", a.Count, list)
}

// ParseAcks parses a value of synchronous_standby_names. It returns an error for "*", which does not identify the
// standbys that have the commits. FIRST is treated like ANY, because any Count of the members may be the connected
// ones.
func ParseAcks(text string) (Acks, error) {
	a := Acks{Count: 1}
	if m := countedListPattern.FindStringSubmatch(text); m != nil {
		a.Count, _ = strconv.Atoi(m[2])
		text = m[3]
	}
	if strings.TrimSpace(text) == "" {
		return Acks{}, nil
	}
	var names []string
	for text != "" {
		m := listElementPattern.FindStringSubmatchIndex(text)
		if m == nil || m[0] != 0 {
			return Acks{}, errors.New("synchronous_standby_names is not a list of names")
		}
		name := ""
		if m[2] >= 0 {
			name = strings.ReplaceAll(text[m[2]:m[3]], `""`, `"`)
		} else if name = text[m[4]:m[5]]; name == "*" {
			return Acks{}, errors.New("synchronous_standby_names contains *, which matches any standby")
		}
		names = append(names, name)
		text = text[m[1]:]
	}
	a.Members = NewNames(names...)
	a.Count = min(a.Count, len(a.Members))
	return a, nil
}
