package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"time"

	"github.com/pgregent/pgregent/internal/security/join"
)

// peerListenDuration is how long init listens for the members of an existing cluster. etcd dials a missing peer ten
// times per second, and an attempt that began while the machine was down is retransmitted after a second.
const peerListenDuration = 1500 * time.Millisecond

// peerRedialWindow is how long after this machine has started its peers may fail to dial it. If it was replaced within
// seconds, they still wait on their old connections, and only etcd's health probe dials, every few seconds.
const peerRedialWindow = 7 * time.Second

// peerDetectionDuration returns how long init must listen on a machine with the given /proc and advertised address.
func peerDetectionDuration(proc fs.FS, advertise string) time.Duration {
	age, known := uptime(proc)
	if !known || net.ParseIP(advertise).IsLoopback() {
		return peerListenDuration
	}
	return max(peerListenDuration, peerRedialWindow-age)
}

// checkAddressNotInOtherCluster returns an error if the embedded DCS of an existing cluster expects a member at this
// address. That is the only trace of the cluster after a machine was reinstalled. A second cluster here would lock out
// the clients of the first, because libpq does not try the next host after a certificate or password error.
func checkAddressNotInOtherCluster(ctx context.Context, self join.Candidate) error {
	address := self.ListenAddress(join.EtcdPeer)
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	defer func() { _ = l.Close() }()
	listening, cancel := context.WithTimeout(ctx, peerDetectionDuration(os.DirFS("/proc"), self.Advertise))
	defer cancel()
	context.AfterFunc(listening, func() { _ = l.Close() })
	for {
		conn, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return ctx.Err()
		}
		if err != nil {
			return err
		}
		if peerSendsTLSHandshake(conn) {
			peer, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
			return fmt.Errorf("this machine appears to belong to an existing cluster: %s is connecting to its etcd peer "+
				"address %s; if it has lost its files, run `pgregent member remove %s` and `pgregent token create` on "+
				"a member, then pgregent join here; to create a new cluster, remove this member from the old one or stop "+
				"that cluster first", peer, address, self.Name)
		}
	}
}

// peerSendsTLSHandshake distinguishes a peer from a monitor that only tests the port. It closes conn.
func peerSendsTLSHandshake(conn net.Conn) bool {
	defer func() { _ = conn.Close() }()
	const handshakeRecord = 22 // RFC 8446, 5.1
	var first [1]byte
	_ = conn.SetReadDeadline(time.Now().Add(peerListenDuration / 3))
	_, err := io.ReadFull(conn, first[:])
	return err == nil && first[0] == handshakeRecord
}
