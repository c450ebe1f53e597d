package upgrade

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
)

func TestStanzaUpgradeArgs(t *testing.T) {
	for command, want := range map[string]string{
		"pgbackrest --stanza=a archive-push %p": "pgbackrest --stanza=a --no-online stanza-upgrade",
		`/bin/pgbackrest --config /c --archive-async --repo1-path=/r --stanza a archive-push "%p"`: "/bin/pgbackrest " +
			"--config /c --repo1-path=/r --stanza a --no-online stanza-upgrade",
		"cp %p /archive/%f": "",
		"":                  "",
	} {
		require.Equal(t, want, strings.Join(stanzaUpgradeArgs(command), " "))
		require.Equal(t, want, strings.Join(stanzaUpgradeArgs(archivefilter.WrapArchiveCommand(command)), " "))
	}
}

func TestBackRestCommand(t *testing.T) {
	for command, want := range map[string][]string{
		"/bin/pgbackrest --stanza=a archive-push %p":            {"/bin/pgbackrest"},
		"/bin/sh '/a b/pgregent-pgbackrest.sh' push '/data' %p": {"/bin/sh", "/a b/pgregent-pgbackrest.sh", "bare"},
		"cp %p /archive/%f": nil,
	} {
		require.Equal(t, want, bareBackRestCommand(archivefilter.WrapArchiveCommand(command)))
	}
}
