package osproc

import (
	"net"
	"os"
	"time"
)

// NotifySystemd sends state to systemd, as sd_notify does. It does nothing if NOTIFY_SOCKET is unset.
func NotifySystemd(state string) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}
	conn, err := net.DialTimeout("unixgram", socket, time.Second)
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	_, _ = conn.Write([]byte(state))
}
