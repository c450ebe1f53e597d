package config

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestClusterKeyFile(t *testing.T) {
	current, former := strings.Repeat("c", 32), strings.Repeat("f", 64)
	file := writeWithMode(t, current+"\n", 0o600)
	text := secureFile + "pgregent:\n  cluster_key_file: " + file + "\n"
	c, _, err := load(t, text)
	require.NoError(t, err)
	readKeys := c.ClusterKeys()
	keys, err := readKeys()
	require.NoError(t, err)
	require.Equal(t, [][]byte{[]byte(current)}, keys)

	require.NoError(t, os.WriteFile(file, []byte(current+"\r\n\n"+former), 0o600))
	keys, err = readKeys()
	require.NoError(t, err)
	require.Equal(t, [][]byte{[]byte(current), []byte(former)}, keys, "every call reads the file")

	for _, content := range []string{"", "\n", current[1:], current + "\nshort"} {
		require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
		_, _, err = load(t, text)
		require.ErrorContains(t, err, "pgregent.cluster_key_file", "%q", content)
		require.NotContains(t, err.Error(), current[1:])
	}
	require.NoError(t, os.Remove(file))
	_, _, err = load(t, text)
	require.ErrorContains(t, err, "pgregent.cluster_key_file")

	c, _, err = load(t, secureFile)
	require.NoError(t, err)
	require.Nil(t, c.ClusterKeys())
}
