package local

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// confLine is a parameter in a configuration file.
type confLine struct{ name, value string }

// parseConf parses the configuration files that PostgreSQL and pgregent write: one parameter per line, with a quoted
// value.
func parseConf(text string) []confLine {
	var all []confLine
	for line := range strings.Lines(text) {
		if l, ok := parseConfLine(line); ok {
			all = append(all, l)
		}
	}
	return all
}

func parseConfLine(text string) (l confLine, ok bool) {
	text = strings.TrimSpace(text)
	if text == "" || text[0] == '#' {
		return l, false
	}
	end := strings.IndexAny(text, "= \t")
	if end < 0 {
		end = len(text)
	}
	value := strings.TrimSpace(text[end:])
	value = strings.TrimSpace(strings.TrimPrefix(value, "="))
	return confLine{name: strings.ToLower(text[:end]), value: unquoteConf(value)}, true
}

// confEscapes is shared, because it is expensive to build and is used for every setting in every HA cycle.
var confEscapes = strings.NewReplacer(`'`, `''`, `\`, `\\`, "\n", `\n`, "\r", `\r`)

// quoteConf escapes a value for the inside of single quotes in a configuration file.
func quoteConf(value string) string { return confEscapes.Replace(value) }

// unquoteConf strips the quotes and reverses quoteConf. It returns an unquoted value unchanged.
func unquoteConf(value string) string {
	if len(value) < 2 || value[0] != '\'' || value[len(value)-1] != '\'' {
		return value
	}
	return strings.NewReplacer(`''`, `'`, `\\`, `\`, `\n`, "\n", `\r`, "\r", `\'`, `'`).Replace(value[1 : len(value)-1])
}

// formatAutoConf renders parameters in the format of postgresql.auto.conf.
func formatAutoConf(parameters map[string]string) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		fmt.Fprintf(&b, "%s = '%s'\n", name, quoteConf(parameters[name]))
	}
	return b.String()
}
