package rig

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/pgregent/pgregent/internal/testing/testserver/zookeeperserver"
)

type zooKeeper struct {
	*zookeeperserver.Ensemble
	prefix string
}

func newZooKeeper(t testing.TB, o Options, prefix string) *zooKeeper {
	return &zooKeeper{zookeeperserver.Start(t, max(o.DCSServers, 1)), prefix}
}

func (z *zooKeeper) Section(addrs []string, _ bool) string {
	return "zookeeper:\n  hosts: [" + strings.Join(addrs, ", ") + "]"
}

func (z *zooKeeper) Addrs(int) []string { return z.Ensemble.Addrs() }

// withConn calls f with a new connection. Tests make too few calls to need a persistent one.
func (z *zooKeeper) withConn(f func(*zk.Conn) error) error {
	conn, events, err := zk.Connect(z.Ensemble.Addrs(), 5*time.Second, zk.WithLogger(discardLogger{}))
	if err != nil {
		return err
	}
	defer conn.Close()
	limit := time.After(5 * time.Second)
	for {
		select {
		case e := <-events:
			if e.State == zk.StateHasSession {
				return f(conn)
			}
		case <-limit:
			return errors.New("zookeeper: no server responds")
		}
	}
}

type discardLogger struct{}

func (discardLogger) Printf(string, ...any) {}

func (z *zooKeeper) Get(key string) (k Key, err error) {
	err = z.withConn(func(c *zk.Conn) error {
		value, stat, err := c.Get(z.prefix + key)
		if err != nil {
			return err
		}
		k = Key{Value: string(value), Version: uint64(stat.Mzxid)}
		if stat.EphemeralOwner != 0 {
			k.Session = strconv.FormatInt(stat.EphemeralOwner, 10)
		}
		return nil
	})
	return k, err
}

// Put creates or overwrites a key.
func (z *zooKeeper) Put(key, value string) error {
	return z.withConn(func(c *zk.Conn) error {
		_, err := c.Set(z.prefix+key, []byte(value), -1)
		if errors.Is(err, zk.ErrNoNode) {
			_, err = c.Create(z.prefix+key, []byte(value), 0, zk.WorldACL(zk.PermAll))
		}
		return err
	})
}

func (z *zooKeeper) Delete(key string) error {
	return z.withConn(func(c *zk.Conn) error {
		err := c.Delete(z.prefix+key, -1)
		if errors.Is(err, zk.ErrNoNode) {
			return nil
		}
		return err
	})
}

// EndSession hijacks the session, using the password that the server derives from the session ID, and closes it.
// ZooKeeper offers no remote way to expire another client's session.
func (z *zooKeeper) EndSession(k Key) error {
	session, err := strconv.ParseInt(k.Session, 10, 64)
	if err != nil {
		return fmt.Errorf("the key is not bound to a session: %w", err)
	}
	// Retry, because the owner races to reconnect and reclaim the session.
	for range 10 {
		for _, addr := range z.Ensemble.Addrs() {
			var ended bool
			if ended, err = endSession(addr, session); ended {
				return z.checkSessionEnded(session)
			}
		}
	}
	return fmt.Errorf("zookeeper: failed to close session %#x: %w", session, err)
}

// checkSessionEnded verifies that the session no longer owns the leader key, the only ephemeral one. This is needed
// because ZooKeeper responds to a wrong password as it does to an unknown session.
func (z *zooKeeper) checkSessionEnded(session int64) error {
	k, err := z.Get("leader")
	if err == nil && k.Session == strconv.FormatInt(session, 10) {
		return fmt.Errorf("zookeeper: session %#x is still alive", session)
	}
	return nil
}

// endSession tries to close a session and reports whether it is gone.
func endSession(addr string, session int64) (bool, error) {
	conn, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return false, err
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(3 * time.Second))
	// Send a ConnectRequest (protocol version, last zxid, timeout, session, password, read-only), immediately followed
	// by a close request (xid, opcode).
	const closeSession = -11
	hello := binary.BigEndian.AppendUint32(nil, 0)
	hello = binary.BigEndian.AppendUint64(hello, 0)
	hello = binary.BigEndian.AppendUint32(hello, 4000)
	hello = binary.BigEndian.AppendUint64(hello, uint64(session))
	hello = binary.BigEndian.AppendUint32(hello, 16)
	hello = append(append(hello, sessionPassword(session)...), 0)
	end := binary.BigEndian.AppendUint32(nil, 1)
	end = binary.BigEndian.AppendUint32(end, 1<<32+closeSession)
	if _, err := conn.Write(append(withLengthPrefix(hello), withLengthPrefix(end)...)); err != nil {
		return false, err
	}
	response, err := readMessage(conn)
	if err != nil {
		return false, err
	}
	if len(response) < 16 || int64(binary.BigEndian.Uint64(response[8:])) != session {
		return true, nil // the session no longer exists
	}
	_, err = readMessage(conn)
	return err == nil, err
}

func withLengthPrefix(message []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...)
}

// readMessage reads one length-prefixed message.
func readMessage(conn net.Conn) ([]byte, error) {
	head := make([]byte, 4)
	if _, err := io.ReadFull(conn, head); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head)
	if n > 1<<20 {
		return nil, fmt.Errorf("invalid response of %d bytes", n)
	}
	body := make([]byte, n)
	_, err := io.ReadFull(conn, body)
	return body, err
}

// sessionPassword reimplements ZooKeeperServer.generatePasswd: java.util.Random seeded with the session ID.
func sessionPassword(session int64) []byte {
	const secret, multiplier, mask = 0xB3415C00, 0x5DEECE66D, 1<<48 - 1
	seed := (uint64(session) ^ secret ^ multiplier) & mask
	out := make([]byte, 0, 16)
	for len(out) < 16 {
		seed = (seed*multiplier + 0xB) & mask
		n := uint32(seed >> 16)
		out = append(out, byte(n), byte(n>>8), byte(n>>16), byte(n>>24))
	}
	return out
}

func (z *zooKeeper) Requests() (total float64, err error) {
	for _, addr := range z.Ensemble.Addrs() {
		text, err := fourLetterCommand(addr, "mntr")
		if err != nil {
			return 0, err
		}
		total += sumSamples(strings.ReplaceAll(text, "\t", " "), "zk_packets_received ")
	}
	return total, nil
}

func fourLetterCommand(addr, word string) (string, error) {
	conn, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
	if _, err := conn.Write([]byte(word)); err != nil {
		return "", err
	}
	text, err := io.ReadAll(conn)
	return string(text), err
}

func (z *zooKeeper) Servers() int  { return len(z.Ensemble.Addrs()) }
func (z *zooKeeper) Agent(int) int { return -1 }
