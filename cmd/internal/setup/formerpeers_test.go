package setup

import (
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestInitListensLongerAfterBoot(t *testing.T) {
	proc := func(uptime string) fstest.MapFS {
		return fstest.MapFS{
			"uptime": {Data: []byte(uptime + " 7.00\n")},
			"1/stat": {Data: []byte("1 (a) b) S 0 1 1 0 -1 4194560 9 9 9 9 9 9 9 9 20 0 1 0 50000 4096 9\n")},
		}
	}
	require.Equal(t, peerRedialWindow-time.Second, peerDetectionDuration(proc("501.00"), "10.0.0.1"))
	require.Equal(t, peerListenDuration, peerDetectionDuration(proc("501.00"), "127.0.0.1"))
	require.Equal(t, peerListenDuration, peerDetectionDuration(proc("600.00"), "10.0.0.1"))
	require.Equal(t, peerListenDuration, peerDetectionDuration(proc("100.00"), "10.0.0.1"))
	require.Equal(t, peerListenDuration, peerDetectionDuration(fstest.MapFS{}, "10.0.0.1"))
}
