package zookeeperserver_test

import (
	"net"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/testserver/zookeeperserver"
)

// responds reports whether a server responds within half a second.
func responds(t *testing.T, addr string) bool {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return false
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(500 * time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write([]byte("ruok")); err != nil {
		return false
	}
	var b [4]byte
	n, _ := c.Read(b[:])
	return string(b[:n]) == "imok"
}

// Freeze, Thaw, Kill and Restart take effect, and the remaining servers elect a new leader.
func TestEnsemble(t *testing.T) {
	e := zookeeperserver.Start(t, 3)
	leader := e.Leader()
	e.Freeze(leader)
	if responds(t, e.Addrs()[leader]) {
		t.Error("a frozen server responds")
	}
	if next := e.Leader(); next == leader {
		t.Error("a frozen server is the leader")
	}
	e.Thaw(leader)
	second := e.Leader()
	e.Kill(second)
	if responds(t, e.Addrs()[second]) {
		t.Error("a killed server responds")
	}
	e.Kill(second) // idempotent
	e.Restart(second)
	for i, addr := range e.Addrs() {
		if end := time.Now().Add(time.Minute); !responds(t, addr) {
			for !responds(t, addr) && time.Now().Before(end) {
				<-time.After(20 * time.Millisecond)
			}
			if time.Now().After(end) {
				t.Errorf("server %d does not respond although all are up", i)
			}
		}
	}
}
