package vip

import (
	"encoding/binary"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// announce advertises on the link that this host now has the address, so that neighbors update their caches and
// switches learn the port.
func announce(link *netlink.LinkAttrs, ip netip.Addr) error {
	mac := link.HardwareAddr
	if len(mac) != 6 { // not Ethernet, so there are no caches to update
		return nil
	}
	frame, to := arpAnnouncement(mac, ip), net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	kind := uint16(unix.ETH_P_ARP)
	if ip.Is6() {
		frame, to = neighborAdvertisement(mac, ip), net.HardwareAddr{0x33, 0x33, 0, 0, 0, 1}
		kind = unix.ETH_P_IPV6
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	dest := unix.SockaddrLinklayer{Protocol: kind<<8 | kind>>8, Ifindex: link.Index, Halen: 6}
	copy(dest.Addr[:], to)
	return unix.Sendto(fd, frame, 0, &dest)
}

// arpAnnouncement returns an ARP announcement (RFC 5227 section 3): a request whose sender and target are both ip.
func arpAnnouncement(mac net.HardwareAddr, ip netip.Addr) []byte {
	p := []byte{0, 1, 8, 0, 6, 4, 0, 1} // Ethernet, IPv4, their lengths, request
	p = append(append(p, mac...), ip.AsSlice()...)
	return append(append(p, make([]byte, 6)...), ip.AsSlice()...)
}

// neighborAdvertisement returns an unsolicited neighbor advertisement to all nodes (RFC 4861 section 7.2.6) with the
// override flag set.
func neighborAdvertisement(mac net.HardwareAddr, ip netip.Addr) []byte {
	const header, length = 40, 32
	p := make([]byte, header+length)
	p[0], p[5], p[6], p[7] = 6<<4, length, unix.IPPROTO_ICMPV6, 255
	copy(p[8:], ip.AsSlice())
	copy(p[24:], netip.IPv6LinkLocalAllNodes().AsSlice())
	message := p[header:]
	message[0], message[4] = 136, 0x20 // neighbour advertisement; override
	copy(message[8:], ip.AsSlice())
	message[24], message[25] = 2, 1 // target link-layer address, in units of 8 bytes
	copy(message[26:], mac)
	binary.BigEndian.PutUint16(message[2:], icmpv6Checksum(p[8:header], message))
	return p
}

// icmpv6Checksum returns the ICMPv6 checksum (RFC 8200 section 8.1) over both addresses, the length, the protocol and the
// message.
func icmpv6Checksum(addresses, message []byte) uint16 {
	sum := uint32(len(message)) + unix.IPPROTO_ICMPV6
	for _, part := range [][]byte{addresses, message} {
		for i := 0; i < len(part); i += 2 {
			sum += uint32(binary.BigEndian.Uint16(part[i:]))
		}
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
