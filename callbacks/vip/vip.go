package vip

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/pgregent/pgregent/callbacks"
)

// Options configure the address and its interface.
type Options struct {
	// Address is the virtual address with its prefix length, such as 10.0.0.5/24 or 2001:db8::5/64. Nothing else may
	// configure this address.
	Address string
	// Interface is the network interface for the address, such as eth0. It may be temporarily absent.
	Interface string
}

// callTimeout limits one call. The kernel normally responds immediately.
const callTimeout = 5 * time.Second

// New returns a Callback that manages one address. If o is invalid, the error names the field.
func New(o Options) (callbacks.Callback, error) {
	prefix, err := netip.ParsePrefix(o.Address)
	if err != nil {
		return nil, fmt.Errorf("vip: invalid address %q: expected CIDR notation, such as 10.0.0.5/24",
			o.Address)
	}
	if a := prefix.Addr(); a.IsUnspecified() || a.IsLoopback() || a.IsMulticast() || a.Is4In6() {
		return nil, fmt.Errorf("vip: invalid address %q: clients on other machines cannot reach it", o.Address)
	}
	if o.Interface == "" {
		return nil, errors.New("vip: the interface is missing: specify the network interface for the address, such as eth0")
	}
	return &address{prefix, o.Interface}, nil
}

// address is one address on one interface.
type address struct {
	prefix        netip.Prefix
	interfaceName string
}

// Options implements callbacks.Callback.
func (a *address) Options() callbacks.Options {
	return callbacks.Options{
		Name:             "vip " + a.prefix.Addr().String(),
		Timeout:          callTimeout,
		ReapplyOnRenewal: true,
		Addresses:        []netip.Addr{a.prefix.Addr()},
		CheckRoute:       a.checkRoute,
	}
}

// addressLifetime returns the address lifetime in whole seconds, rounded down so that it never exceeds the lease.
func addressLifetime(e callbacks.Event, now time.Time) (seconds int, err error) {
	if e.Until.IsZero() {
		return infiniteLifetime, nil
	}
	left := e.Until.Sub(now)
	if left < time.Second {
		return 0, fmt.Errorf("the lease expires in %v: waiting for a renewal before adding the address", left.Round(time.Millisecond))
	}
	return int(left / time.Second), nil
}

// infiniteLifetime is the kernel's INFINITY_LIFE_TIME.
const infiniteLifetime = 1<<32 - 1
