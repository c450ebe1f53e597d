package postgres

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// maxNameLength is the length in bytes at which PostgreSQL truncates names (NAMEDATALEN - 1).
const maxNameLength = 63

// ApplicationName returns the application_name under which a member streams, and by which synchronous_standby_names
// refers to it. That is the member's name if PostgreSQL keeps it unchanged.
//
// PostgreSQL truncates a name of more than 63 bytes, replaces bytes that are not printable ASCII, and takes "*" for any
// standby. For such a name the result is a readable prefix, a tilde and a hash of the whole name. All members of a
// cluster must compute the same result, whatever their versions.
func ApplicationName(member string) string {
	printable := strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '_'
		}
		return r
	}, member)
	if printable == member && len(member) <= maxNameLength && member != "*" {
		return member
	}
	sum := sha256.Sum256([]byte(member))
	suffix := "~" + hex.EncodeToString(sum[:6])
	return printable[:min(len(printable), maxNameLength-len(suffix))] + suffix
}
