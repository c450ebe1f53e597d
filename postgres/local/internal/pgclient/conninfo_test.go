//go:build linux

package pgclient

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

func TestConninfo(t *testing.T) {
	c := ConnInfo{{"user", "a b"}, {"passfile", `/x/it's\`}, {"host", ""}, {"port", "1"}}
	text := c.String()
	if want := `user=a\ b passfile=/x/it\'s\\ port=1`; text != want {
		t.Errorf("%s, want %s", text, want)
	}
	for text, want := range map[string]string{
		text: "1",
		`host = 'a b' password='se\'cret host=x' port=1`: "a b 1",
		`user=x password=a\ host=x host=it\'s port='2'`:  "it's 2",
		"": "5432",
	} {
		if host, port := ParseHostPort(text); strings.TrimSpace(fmt.Sprint(host, " ", port)) != want {
			t.Errorf("%s points to %q port %d, want %s", text, host, port, want)
		}
	}
}

// FuzzConninfo checks that connection strings round-trip.
func FuzzConninfo(f *testing.F) {
	f.Add("user", `pa ss'\`, "host=x")
	f.Add("a=b", "", "it's")
	f.Fuzz(func(t *testing.T, user, file, host string) {
		text := ConnInfo{{"user", user}, {"passfile", file}, {"host", host}, {"port", "5"}}.String()
		if got, port := ParseHostPort(text); got != host || port != 5 {
			t.Errorf("%q points to %q port %d", text, got, port)
		}
	})
}

func TestPassLines(t *testing.T) {
	a := Credentials{Username: `u:1`, Password: `a\b:c`}
	want := []string{`h:5432:*:u\:1:a\\b\:c`, `/run/x:5432:*:u\:1:a\\b\:c`, `localhost:5432:*:u\:1:a\\b\:c`}
	if got := passFileLines(a, 5432, "h", "/run/x", "h"); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// A host from the DCS cannot add keywords to a connection string, whichever whitespace separates them.
func TestConninfoEscapesAllWhitespace(t *testing.T) {
	for _, space := range " \t\n\v\f\r" {
		host := "h" + string(space) + "user=postgres"
		text := ConnInfo{{"user", "replicator"}, {"host", host}, {"port", "5"}}.String()
		cfg, err := pgconn.ParseConfig(text)
		require.NoError(t, err)
		require.Equal(t, "replicator", cfg.User, "%q", text)
	}
}
