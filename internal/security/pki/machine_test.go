package pki

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestBindingCheck(t *testing.T) {
	on := func(id string, addresses ...string) Binding {
		return Binding{"pg1", "/data", Machine{id, addresses}}
	}
	bound := on("m", "a", "b")
	for name, test := range map[string]struct {
		here Binding
		want error
	}{
		"unchanged":            {bound, nil},
		"one adapter replaced": {on("m", "b", "c"), nil},
		"transient machine ID": {on("n", "a"), nil},
		"nothing readable":     {on(""), nil},
		"cloned root disk":     {on("m", "c"), ErrBindingMismatch},
		"another container":    {on("n"), ErrBindingMismatch},
		"another directory":    {Binding{"pg1", "/copy", bound.Machine}, ErrBindingMismatch},
		"another name":         {Binding{"pg2", "/data", bound.Machine}, ErrBindingMismatch},
	} {
		require.ErrorIs(t, bound.Check(test.here), test.want, name)
		require.ErrorIs(t, test.here.Check(bound), test.want, name)
	}
}

func TestIdentifyMachine(t *testing.T) {
	root := fstest.MapFS{}
	require.Zero(t, identifyMachine(root))
	root["etc/machine-id"] = &fstest.MapFile{Data: []byte("1\n")}
	for name, text := range map[string]string{
		"eth0/address": "permanent", "eth0/addr_assign_type": "0", "eth0/device": "",
		"eth1/address": "random", "eth1/addr_assign_type": "1", "eth1/device": "",
		"lo/address": "virtual", "lo/addr_assign_type": "0",
	} {
		root["sys/class/net/"+name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	m := identifyMachine(root)
	require.Len(t, m.ID, 32)
	require.Equal(t, []string{"permanent"}, m.HardwareAddresses)
}
