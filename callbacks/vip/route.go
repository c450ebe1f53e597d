package vip

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/pgregent/pgregent/callbacks"
)

// checkRoute tests that this host has the address and that PostgreSQL's port accepts connections there. The connection
// does not leave the host, so it says nothing about the network.
func (a *address) checkRoute(ctx context.Context, p callbacks.Primary) error {
	if err := a.checkAssigned(); err != nil {
		return &callbacks.RouteError{Err: err, Remedy: "bring the interface up, give the agent CAP_NET_ADMIN and " +
			"CAP_NET_RAW, and stop any other program that manages the address"}
	}
	target := netip.AddrPortFrom(a.prefix.Addr().WithZone(a.interfaceName), uint16(p.Port))
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", target.String())
	if err != nil {
		return &callbacks.RouteError{Err: err,
			Remedy: fmt.Sprintf("set postgresql.listen to '*:%d' on all members, then reload and restart them", p.Port)}
	}
	return conn.Close()
}

func (a *address) checkAssigned() error {
	link, err := net.InterfaceByName(a.interfaceName)
	if err != nil {
		return fmt.Errorf("looking up interface %s: %w", a.interfaceName, err)
	}
	if link.Flags&net.FlagUp == 0 {
		return fmt.Errorf("interface %s is down", a.interfaceName)
	}
	assigned, err := link.Addrs()
	if err != nil {
		return fmt.Errorf("listing the addresses of interface %s: %w", a.interfaceName, err)
	}
	if !slices.ContainsFunc(assigned, func(other net.Addr) bool { return other.String() == a.prefix.String() }) {
		return fmt.Errorf("interface %s does not have the address", a.interfaceName)
	}
	return nil
}
