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

// handoverTimeout is how long a former primary waits for its successor, which normally takes a fraction of a second.
const handoverTimeout = time.Second

// awaitAnnouncementByOtherHost waits until another host announces the address, handoverTimeout passes, or ctx is done.
// Meanwhile this host refuses connections, and clients retry immediately. Without the address their packets would be
// dropped, and TCP retransmits only after a second.
//
// Dropped packets are still better than reaching a replica, which accepts connections but rejects writes: pools would
// keep such connections, and PgBouncer would mistake it for the new primary. So if the local server starts as a replica
// first, the guard removes the address immediately and the resulting event cancels ctx.
func awaitAnnouncementByOtherHost(ctx context.Context, link *netlink.LinkAttrs, ip netip.Addr) {
	fd, err := listenForAnnouncements(link, ip)
	if err != nil {
		return
	}
	defer func() { _ = unix.Close(fd) }()
	_ = unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 20_000})
	packet := make([]byte, 2048)
	for end := time.Now().Add(handoverTimeout); ctx.Err() == nil && time.Now().Before(end); {
		n, _, err := unix.Recvfrom(fd, packet, 0)
		if err == nil && isTakeoverAnnouncement(packet[:n], link.HardwareAddr, ip) {
			return
		}
	}
}

// listenForAnnouncements opens a socket that receives address announcements on the link.
func listenForAnnouncements(link *netlink.LinkAttrs, ip netip.Addr) (fd int, err error) {
	domain, kind, protocol := unix.AF_PACKET, unix.SOCK_DGRAM, 0
	if ip.Is6() {
		domain, kind, protocol = unix.AF_INET6, unix.SOCK_RAW, unix.IPPROTO_ICMPV6
	}
	if fd, err = unix.Socket(domain, kind|unix.SOCK_CLOEXEC, protocol); err != nil {
		return 0, err
	}
	if ip.Is6() {
		err = unix.BindToDevice(fd, link.Name)
	} else {
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: networkOrder(unix.ETH_P_ARP), Ifindex: link.Index})
	}
	if err != nil {
		_ = unix.Close(fd)
	}
	return fd, err
}

func networkOrder(v uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, v))
}

// isTakeoverAnnouncement reports whether packet is an ARP packet or neighbor advertisement in which another host claims
// ip.
func isTakeoverAnnouncement(packet []byte, own net.HardwareAddr, ip netip.Addr) bool {
	if ip.Is6() {
		return len(packet) >= 24 && packet[0] == 136 && bytes.Equal(packet[8:24], ip.AsSlice())
	}
	return len(packet) >= 28 && bytes.Equal(packet[14:18], ip.AsSlice()) && !bytes.Equal(packet[8:14], own)
}
