package pgclient

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestPairHostsWithAddresses(t *testing.T) {
	known := map[string][]netip.Addr{
		"one":       {netip.MustParseAddr("10.0.0.1")},
		"two":       {netip.MustParseAddr("fd00::2"), netip.MustParseAddr("10.0.0.2")},
		"localhost": {netip.MustParseAddr("127.0.0.1")},
	}
	for list, want := range map[string][2]string{
		"one":                    {"one", "10.0.0.1"},
		"two":                    {"two,two", "fd00::2,10.0.0.2"},
		"unknown,one,10.0.0.3":   {"unknown,one,10.0.0.3", ",10.0.0.1,"},
		"unknown,localhost,/tmp": {"unknown,localhost,/tmp", ""},
	} {
		host, hostaddr := pairHostsWithAddresses(list, func(name string) []netip.Addr { return known[name] })
		assert.Equal(t, want, [2]string{host, hostaddr})
		parsed, _ := ParseHostPort(ConnInfo{{"host", host}, {"hostaddr", hostaddr}}.String())
		assert.Equal(t, list, parsed, "the agent identifies its upstream by this value")
	}
}
