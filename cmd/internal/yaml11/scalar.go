package yaml11

import (
	"regexp"
)

// scalarKind is one of YAML 1.1's kinds of plain scalars that are no texts.
type scalarKind string

const (
	kindBool      scalarKind = "bool"
	kindFloat     scalarKind = "float"
	kindInt       scalarKind = "int"
	kindMerge     scalarKind = "merge"
	kindNull      scalarKind = "null"
	kindTimestamp scalarKind = "timestamp"
	kindValue     scalarKind = "value"
	kindTag       scalarKind = "tag"
)

// resolvers are PyYAML's, in its order.
var resolvers = []struct {
	kind scalarKind
	is   *regexp.Regexp
}{
	{kindBool, regexp.MustCompile(`^(?:yes|Yes|YES|no|No|NO|true|True|TRUE|false|False|FALSE|on|On|ON|off|Off|OFF)$`)},
	{kindFloat, regexp.MustCompile(`^(?:[-+]?(?:[0-9][0-9_]*)\.[0-9_]*(?:[eE][-+][0-9]+)?|\.[0-9][0-9_]*(?:[eE][-+][0-9]+)?|[-+]?[0-9][0-9_]*(?::[0-5]?[0-9])+\.[0-9_]*|[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN))$`)},
	{kindInt, regexp.MustCompile(`^(?:[-+]?0b[0-1_]+|[-+]?0[0-7_]+|[-+]?(?:0|[1-9][0-9_]*)|[-+]?0x[0-9a-fA-F_]+|[-+]?[1-9][0-9_]*(?::[0-5]?[0-9])+)$`)},
	{kindMerge, regexp.MustCompile(`^<<$`)},
	{kindNull, regexp.MustCompile(`^(?:~|null|Null|NULL|)$`)},
	{kindTimestamp, regexp.MustCompile(`^(?:[0-9]{4}-[0-9]{2}-[0-9]{2}|[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}(?:[Tt]|[ \t]+)[0-9]{1,2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]*)?(?:[ \t]*(?:Z|[-+][0-9]{1,2}(?::[0-9]{2})?))?)$`)},
	{kindValue, regexp.MustCompile(`^=$`)},
	{kindTag, regexp.MustCompile(`^[!&*]$`)},
}

// IsText reports whether a text needs no quotes to be read as one.
func IsText(text string) bool { return implicit(text) == "" }

// implicit is what YAML 1.1 takes a plain text for; empty: a text.
func implicit(text string) scalarKind {
	for _, r := range resolvers {
		if r.is.MatchString(text) {
			return r.kind
		}
	}
	return ""
}
