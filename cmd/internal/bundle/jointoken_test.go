package bundle

import (
	"strings"
	"testing"

	"github.com/pgregent/pgregent/internal/security/clustertoken"
)

// The output of init has a join token, which the scrubber cannot know by value: only its hash is stored.
func TestJoinTokenIsRemoved(t *testing.T) {
	token := clustertoken.Token{Kind: clustertoken.Join, ID: "abc123", Servers: []string{"10.0.0.1:8008"}}.Encode()
	secret := token[strings.LastIndexByte(token, '.')+1:]
	for _, line := range []string{
		"    pgregent join " + token + "\n",
		`{"log":"run:\n` + token + `\n"}`,
		"pgregent join " + token[:len(token)-20], // The secret is at the start, so a truncated token discloses it too.
	} {
		if got := new(scrubber).scrubText(line); strings.Contains(got, secret[:8]) {
			t.Errorf("the token remains in %q", got)
		}
	}
}
