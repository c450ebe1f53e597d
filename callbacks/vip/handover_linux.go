package vip

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// handover is how long a former primary waits for the next one, which takes a part of a second.
const handover = time.Second

// awaitNext returns when another machine has announced that it has the address now, after handover at the latest, or
// when ctx ends. Until then clients that connect are refused here, and try again at once. Without the address their
// packets would be lost, and TCP sends the next ones after a second.
//
// That is still better than a replica, which lets them in and refuses to write: pools would keep such connections, and
// PgBouncer takes an answer at this address for the new primary's. So when the server here is started as a replica
// before that, the guard takes the address away at once, and the event that tells of it ends ctx.
func awaitNext(ctx context.Context, link *netlink.LinkAttrs, ip netip.Addr) {
	fd, err := listen(link, ip)
	if err != nil {
		return
	}
	defer func() { _ = unix.Close(fd) }()
	_ = unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 20_000})
	packet := make([]byte, 2048)
	for end := time.Now().Add(handover); ctx.Err() == nil && time.Now().Before(end); {
		n, _, err := unix.Recvfrom(fd, packet, 0)
		if err == nil && announces(packet[:n], link.HardwareAddr, ip) {
			return
		}
	}
}

// listen opens a socket that gets the announcements of a link.
func listen(link *netlink.LinkAttrs, ip netip.Addr) (fd int, err error) {
	if ip.Is6() {
		fd, err = unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMPV6)
		if err != nil {
			return 0, err
		}
		return fd, unix.BindToDevice(fd, link.Name)
	}
	fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	return fd, unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: networkOrder(unix.ETH_P_ARP), Ifindex: link.Index})
}

func networkOrder(v uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, v))
}

// announces reports whether somebody else says that the address is his, by ARP or in a neighbour advertisement.
func announces(packet []byte, own net.HardwareAddr, ip netip.Addr) bool {
	if ip.Is6() {
		return len(packet) >= 24 && packet[0] == 136 && bytes.Equal(packet[8:24], ip.AsSlice())
	}
	return len(packet) >= 28 && bytes.Equal(packet[14:18], ip.AsSlice()) && !bytes.Equal(packet[8:14], own)
}
