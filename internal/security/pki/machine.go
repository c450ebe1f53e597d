package pki

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// Machine holds what identifies a machine across reboots. Either field can be empty, as is usual in a container.
type Machine struct {
	// ID is derived from /etc/machine-id, which a clone of the root file system may share.
	ID string `json:"machine_id,omitempty"`
	// HardwareAddresses are the permanent addresses of the network adapters, which are not stored on the disk.
	HardwareAddresses []string `json:"hardware_addresses,omitempty"`
}

// permanentAddress is NET_ADDR_PERM of Linux: the address was neither generated nor set by software.
const permanentAddress = "0"

// identifyMachine identifies the Linux machine with the given root file system. It omits what it cannot read. The firmware's
// UUID is not used, because only root can read it.
func identifyMachine(root fs.FS) (m Machine) {
	read := func(elements ...string) string {
		text, _ := fs.ReadFile(root, path.Join(elements...))
		return strings.TrimSpace(string(text))
	}
	if id := read("etc/machine-id"); id != "" {
		// machine-id(5) asks applications not to store the ID itself.
		m.ID = fmt.Sprintf("%.16x", sha256.Sum256([]byte("pgregent "+id)))
	}
	// Bridges, tunnels and the interfaces of containers have no device, and their addresses do not last.
	devices, _ := fs.Glob(root, "sys/class/net/*/device")
	for _, device := range devices {
		adapter := path.Dir(device)
		if address := read(adapter, "address"); address != "" && read(adapter, "addr_assign_type") == permanentAddress {
			m.HardwareAddresses = append(m.HardwareAddresses, address)
		}
	}
	return m
}
