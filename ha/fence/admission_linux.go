package fence

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// clientFirewall uses nftables to cut TCP clients off from a primary at its deadline, without help from user space.
// When a set element times out, the kernel drops all packets to and from the port, including those of established
// connections, so a statement that finishes late cannot be acknowledged. It requires CAP_NET_ADMIN and the nft program,
// and does not cover Unix-domain sockets. The port is open while the server is a replica. A nil clientFirewall does
// nothing.
//
// nft creates the table once, while no server runs. After that the guard uses netlink directly: starting a program
// while a primary runs could delay fencing (invariant I21), and the child would be mistaken for one of PostgreSQL's.
type clientFirewall struct {
	port         uint16
	nftTable     string
	netlinkFD    int
	inLeaseSet   bool // the port was added to the set `lease`; it may have timed out since
	inLeadingSet bool // the port is in the set `leading`
}

// newClientFirewall recreates the table, which opens the port. No process of an earlier primary may remain.
func newClientFirewall(port int) (*clientFirewall, error) {
	if port <= 0 || port > 65535 {
		return nil, fmt.Errorf("cannot create firewall rules for the invalid PostgreSQL port %d", port)
	}
	a := &clientFirewall{port: uint16(port), nftTable: fmt.Sprintf("pgregent_%d", port)}
	nft, err := exec.LookPath("nft")
	if err != nil {
		nft = "/usr/sbin/nft"
	}
	script := strings.ReplaceAll(`table inet NAME
delete table inet NAME
table inet NAME {
 set lease { type inet_service; flags timeout; }
 set leading { type inet_service; }
 chain in { type filter hook input priority -10; policy accept; tcp dport @leading tcp dport != @lease drop; }
 chain out { type filter hook output priority -10; policy accept; tcp sport @leading tcp sport != @lease drop; }
}
`, "NAME", a.nftTable)
	// This blocks the guard's main goroutine, which is the one that waits for children, so the timeout is short.
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, nft, "-f", "-")
	cmd.Env, cmd.Stdin = []string{}, strings.NewReader(script)
	cmd.SysProcAttr = &syscall.SysProcAttr{AmbientCaps: []uintptr{unix.CAP_NET_ADMIN}}
	if output, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("cannot create the firewall rules for fence.admission: %s: %w: %s", nft, err, bytes.TrimSpace(output))
	}
	if a.netlinkFD, err = unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC,
		unix.NETLINK_NETFILTER); err != nil {
		return nil, fmt.Errorf("cannot open a netlink socket for fence.admission: %w", err)
	}
	_ = unix.SetsockoptTimeval(a.netlinkFD, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 100_000})
	return a, nil
}

func (a *clientFirewall) active() bool { return a != nil }

// admitClientsFor accepts clients for the duration d.
func (a *clientFirewall) admitClientsFor(d time.Duration) error {
	if a == nil {
		return nil
	}
	ms := max(d.Milliseconds(), 1)
	batch := [][]byte{}
	if a.inLeaseSet {
		batch = append(batch, a.setElementMessage(unix.NFT_MSG_DELSETELEM, "lease", 0))
	}
	batch = append(batch, a.setElementMessage(unix.NFT_MSG_NEWSETELEM, "lease", ms))
	if !a.inLeadingSet {
		batch = append(batch, a.setElementMessage(unix.NFT_MSG_NEWSETELEM, "leading", 0))
	}
	err := a.sendBatch(batch)
	if errors.Is(err, unix.ENOENT) && a.inLeaseSet { // The port's entry in the set has timed out.
		a.inLeaseSet = false
		return a.admitClientsFor(d)
	}
	if err == nil {
		a.inLeaseSet, a.inLeadingSet = true, true
	}
	return err
}

// admitAll lifts admission control. No process of a primary may remain.
func (a *clientFirewall) admitAll() error {
	if a == nil || !a.inLeadingSet {
		return nil
	}
	err := a.sendBatch([][]byte{a.setElementMessage(unix.NFT_MSG_DELSETELEM, "leading", 0)})
	if err == nil || errors.Is(err, unix.ENOENT) {
		a.inLeadingSet = false
		return nil
	}
	return err
}

// setElementMessage returns a message that adds the port to a set or removes it (linux/netfilter/nf_tables.h).
func (a *clientFirewall) setElementMessage(kind uint16, set string, timeout int64) []byte {
	key := netlinkAttribute(unix.NFTA_DATA_VALUE, binary.BigEndian.AppendUint16(nil, a.port))
	elem := nestedNetlinkAttribute(unix.NFTA_SET_ELEM_KEY, key)
	if timeout > 0 {
		elem = append(elem, netlinkAttribute(unix.NFTA_SET_ELEM_TIMEOUT,
			binary.BigEndian.AppendUint64(nil, uint64(timeout)))...)
	}
	var body []byte
	body = append(body, netlinkAttribute(unix.NFTA_SET_ELEM_LIST_TABLE, append([]byte(a.nftTable), 0))...)
	body = append(body, netlinkAttribute(unix.NFTA_SET_ELEM_LIST_SET, append([]byte(set), 0))...)
	body = append(body, nestedNetlinkAttribute(unix.NFTA_SET_ELEM_LIST_ELEMENTS, nestedNetlinkAttribute(unix.NFTA_LIST_ELEM, elem))...)
	flags := uint16(unix.NLM_F_REQUEST | unix.NLM_F_ACK)
	if kind == unix.NFT_MSG_NEWSETELEM {
		flags |= unix.NLM_F_CREATE
	}
	return nfnetlinkMessage(unix.NFNL_SUBSYS_NFTABLES<<8|kind, flags, unix.NFPROTO_INET, 0, body)
}

// sendBatch submits messages as one nftables transaction and returns the first error.
func (a *clientFirewall) sendBatch(batch [][]byte) error {
	b := nfnetlinkMessage(unix.NFNL_MSG_BATCH_BEGIN, unix.NLM_F_REQUEST, unix.AF_UNSPEC, unix.NFNL_SUBSYS_NFTABLES, nil)
	for _, m := range batch {
		b = append(b, m...)
	}
	b = append(b, nfnetlinkMessage(unix.NFNL_MSG_BATCH_END, unix.NLM_F_REQUEST, unix.AF_UNSPEC, unix.NFNL_SUBSYS_NFTABLES,
		nil)...)
	if err := unix.Sendto(a.netlinkFD, b, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return fmt.Errorf("cannot update the firewall rules for fence.admission: %w", err)
	}
	var buf [8192]byte
	for range batch {
		n, _, err := unix.Recvfrom(a.netlinkFD, buf[:], 0)
		if err != nil {
			return fmt.Errorf("the kernel did not confirm the update of the firewall rules for fence.admission: %w", err)
		}
		if err := parseNetlinkAck(buf[:n]); err != nil {
			a.drainResponses(buf[:])
			return fmt.Errorf("cannot update the firewall rules for fence.admission: %w", err)
		}
	}
	return nil
}

// drainResponses discards the remaining responses.
func (a *clientFirewall) drainResponses(buf []byte) {
	for {
		if _, _, err := unix.Recvfrom(a.netlinkFD, buf, unix.MSG_DONTWAIT); err != nil {
			return
		}
	}
}

func parseNetlinkAck(b []byte) error {
	const header = unix.SizeofNlMsghdr
	if len(b) < header+4 || binary.NativeEndian.Uint16(b[4:]) != unix.NLMSG_ERROR {
		return errors.New("the kernel's netlink response is not an acknowledgement")
	}
	if code := int32(binary.NativeEndian.Uint32(b[header:])); code != 0 {
		return syscall.Errno(-code)
	}
	return nil
}

// nfnetlinkMessage returns an nfnetlink message: header, struct nfgenmsg and attributes.
func nfnetlinkMessage(kind, flags uint16, family byte, resource uint16, body []byte) []byte {
	b := append(netlinkHeader(kind, flags, 4+len(body)), family, 0)
	b = binary.BigEndian.AppendUint16(b, resource)
	return append(b, body...)
}

// netlinkHeader returns a netlink header for a payload of the given length.
func netlinkHeader(kind, flags uint16, length int) []byte {
	b := binary.NativeEndian.AppendUint32(nil, uint32(unix.SizeofNlMsghdr+length))
	b = binary.NativeEndian.AppendUint16(b, kind)
	b = binary.NativeEndian.AppendUint16(b, flags)
	return append(b, 0, 0, 0, 0, 0, 0, 0, 0) // sequence number and port ID are unused: responses arrive in order
}

func netlinkAttribute(kind uint16, value []byte) []byte {
	b := binary.NativeEndian.AppendUint16(nil, uint16(4+len(value)))
	b = binary.NativeEndian.AppendUint16(b, kind)
	b = append(b, value...)
	for len(b)%4 != 0 {
		b = append(b, 0)
	}
	return b
}

func nestedNetlinkAttribute(kind uint16, value []byte) []byte {
	return netlinkAttribute(kind|unix.NLA_F_NESTED, value)
}
