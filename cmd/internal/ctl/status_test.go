package ctl_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStatusShowsMemberThatIsDown(t *testing.T) {
	responses := statuses()
	responses["pg2 down"] = "yes"
	out := program(t, responses)("status")
	t.Log(out)
	require.Regexp(t, `^CRITICAL: applications can write to pg1\.\n  Problem: +pg2 is down or unreachable`, out)
	require.Regexp(t, `\n  Consequences: +failover impossible\n  Do this: +start its machine`, out)
	require.Regexp(t, `\| pg2 +\| +\| down `, out)
	require.Regexp(t, `\n  Status page: +http://.*/ui\n`, out)
}
