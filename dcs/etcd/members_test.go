package etcd_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
)

// TestMovedMemberIsDiscovered checks that a Store learns a new address while the endpoint that it uses still works, so
// that it survives the loss of every address that it knew before.
func TestMovedMemberIsDiscovered(t *testing.T) {
	c := etcdserver.Start(t, 3)
	s := open(t, etcd.Config{Endpoints: c.URLs()[:1], Prefix: "/service/moved"})
	knowsAll := func() bool {
		_, err := value(s, "k")
		return err == nil && slices.Equal(slices.Sorted(slices.Values(s.Endpoints())), slices.Sorted(slices.Values(c.URLs())))
	}
	require.Eventually(t, knowsAll, 30*time.Second, 100*time.Millisecond)
	c.RestartOnNewAddress(1)
	c.RestartOnNewAddress(2)
	require.Eventually(t, knowsAll, 30*time.Second, 100*time.Millisecond)
	c.Kill(0)
	require.Eventually(t, knowsAll, 30*time.Second, 100*time.Millisecond)
}
