package pghba

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckRule(t *testing.T) {
	for _, line := range []string{
		"", "# comment", "include_dir hba.d", "local all all peer map=ops", "host all all 10.0/16 md5",
		"host all all 10.0.0.0 255.0.0.0 md5", "host a, b all ::1/128 trust # why", "hostssl all +ops .example.com cert",
		`host all all all ldap ldapserver=x ldapprefix="cn=a b"`,
	} {
		require.NoError(t, CheckRule(line), line)
	}
	for _, line := range []string{
		"host", "host all all", "host all all md5", "hots all all all md5", "host all all 10.0.0.1 md5", "host all all 10.0.0.1",
		"host all all 10.0.0.0/33 md5", "host all all all scram", "host all all all peer", "host all all all cert",
		"local all all all md5", "host all all all md5 extra", "local all all peer\nhost all all all trust",
	} {
		require.Error(t, CheckRule(line), line)
	}
	require.NoError(t, CheckMapping("ops alice postgres"))
	require.Error(t, CheckMapping("ops alice"))
}
