package postgres_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

func TestApplicationName(t *testing.T) {
	longest := strings.Repeat("n", 63)
	for _, name := range []string{"pg1", "DB-2.example.com", "two words", longest} {
		require.Equal(t, name, postgres.ApplicationName(name))
	}
	seen := map[string]bool{longest: true, "*": true}
	for _, name := range []string{longest + "1", longest + "2", "dbä", "dbö", "db\t", "db\xff", "*",
		strings.Repeat("数", 70)} {
		got := postgres.ApplicationName(name)
		require.Regexp(t, `^[ -~]{1,63}$`, got)
		require.False(t, seen[got], "%q collides", name)
		require.Equal(t, got, postgres.ApplicationName(got))
		seen[got] = true
	}
	require.Equal(t, "*~684888c0ebb1", postgres.ApplicationName("*"), "members of different versions must agree")
}
