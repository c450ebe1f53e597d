//go:build linux

package local

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/problem"
)

func TestSuspendedPostmasterIsReported(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil).primary()
	require.Empty(t, r.Observe(t.Context()).Problems)
	pid, err := r.dir.PostmasterPID()
	r.must(err)
	reported := func() bool {
		return problem.Find(r.Observe(t.Context()).Problems, problem.PostmasterSuspended).Code != ""
	}

	r.must(syscall.Kill(pid, syscall.SIGSTOP))
	defer func() { _ = syscall.Kill(pid, syscall.SIGCONT) }()
	require.Eventually(t, reported, time.Minute, 100*time.Millisecond)
	r.must(syscall.Kill(pid, syscall.SIGCONT))
	require.Eventually(t, func() bool { return !reported() }, time.Minute, 100*time.Millisecond)
}
