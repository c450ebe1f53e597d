package yaml11

import (
	"regexp"
)

// scalarKind is a YAML 1.1 type, other than string, that a plain scalar can resolve to.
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

// resolvers are PyYAML's implicit resolvers, in the same order.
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

// IsString reports whether text, as an unquoted scalar, resolves to a string.
func IsString(text string) bool { return resolveImplicitKind(text) == "" }

// resolveImplicitKind returns the type that YAML 1.1 resolves a plain scalar to, or "" for a string.
func resolveImplicitKind(text string) scalarKind {
	for _, r := range resolvers {
		if r.is.MatchString(text) {
			return r.kind
		}
	}
	return ""
}
