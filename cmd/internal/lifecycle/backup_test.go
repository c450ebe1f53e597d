package lifecycle

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/internal/pki"
)

func TestBackupIsVerified(t *testing.T) {
	secrets, err := pki.NewSecrets("main")
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "backup")
	require.NoError(t, Backup{Format: backupFormat, Cluster: "main", Secrets: &secrets}.Write(file))
	b, err := ReadBackup(file)
	require.NoError(t, err)
	require.Equal(t, secrets, *b.Secrets)

	c := &config.Config{Scope: "main"}
	c.PKI.Dir = t.TempDir()
	require.NoError(t, b.CheckRestore(c))
	other, err := pki.NewSecrets("main")
	require.NoError(t, err)
	require.NoError(t, pki.Dir(c.PKI.Dir).SaveSecrets(other))
	require.ErrorContains(t, b.CheckRestore(c), "another CA")
	require.ErrorContains(t, b.CheckRestore(&config.Config{Scope: "other"}), "of cluster main")

	data, err := os.ReadFile(file)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, data[:len(data)-1], 0o600))
	_, err = ReadBackup(file)
	require.ErrorContains(t, err, "damaged")
}
