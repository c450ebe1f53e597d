//go:build !linux

package pool

import (
	"net"
	"net/netip"
	"os"
)

const systemSettings = ""

// reservePort only tests that the port is free, and returns no socket. The rules for sharing a port differ between systems.
func (program) reservePort(address netip.AddrPort) (*os.File, error) {
	probe, err := net.Listen("tcp", address.String())
	if err != nil {
		return nil, err
	}
	return nil, probe.Close()
}

func createAuthFile(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
}
