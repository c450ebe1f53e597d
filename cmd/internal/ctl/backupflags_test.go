package ctl

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSecretsAreRefusedOnTheCommandLine(t *testing.T) {
	for option, isSecret := range map[string]bool{
		"s3-key-secret=abc": true, "azure-key=abc": true, "gcs-key=abc": true,
		"s3-region=eu-west-1": false, "gcs-key=/etc/key.json": false,
	} {
		_, err := (&RepositoryFlags{options: []string{option}}).Location("/backups", nil)
		if isSecret {
			require.ErrorContains(t, err, "--options-file", option)
		} else {
			require.NoError(t, err, option)
		}
	}
}
