package config

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const vipManager = `
interval: 1000
trigger-key: /service/demo/leader
trigger-value: pg1
IP: 10.0.0.5
netmask: 24
interface: eth0
hosting-type: basic
dcs-endpoints: [http://127.0.0.1:2379]
etcd-password: canary
retry-num: 3
`

func fromVIPManager(t *testing.T, text string, environ ...string) (section string, warnings []string, recognized bool,
	err error) {
	t.Helper()
	return FromVIPManager([]byte(text), environ)
}

// TestVIPManager checks that a vip-manager file, with environment overrides, becomes a valid section, and that each
// dropped setting is reported with a reason.
func TestVIPManager(t *testing.T) {
	section, warnings, recognized, err := fromVIPManager(t, vipManager, "VIP_INTERFACE=eth1", "VIP_CONSUL_TOKEN=canary",
		"VIP_SOMETHING=else")
	require.NoError(t, err)
	require.True(t, recognized)
	require.Equal(t, "vip:\n  interface: eth1\n  addresses: [10.0.0.5/24]\n", section)
	_, more, err := load(t, full+section)
	require.NoError(t, err)
	require.Empty(t, more)
	why := map[string]string{} // by setting
	for _, w := range warnings {
		parts := strings.SplitN(w, ": ", 3)
		for name := range strings.SplitSeq(parts[1], ", ") {
			why[name] = parts[2]
		}
	}
	require.Equal(t, []string{"consul-token", "dcs-endpoints", "etcd-password", "hosting-type", "interval", "retry-num",
		"trigger-key", "trigger-value"}, slices.Sorted(maps.Keys(why)))
	require.Contains(t, why["interval"], "no polling")
	require.NotContains(t, strings.Join(warnings, "\n"), "canary")

	for change, want := range map[string]string{
		"netmask: -1":              "[10.0.0.5/8]", // the classful mask
		"ip: fd00::5\nnetmask: 64": "['fd00::5/64']",
		"dcs-type: patroni\ntrigger-key: /leader\ntrigger-value: 200": "[10.0.0.5/24]",
		"manager-type: basic\n":         "[10.0.0.5/24]",
		"VIP_NETMASK=16":                "[10.0.0.5/16]",
		"trigger-key: /demo/x/leader\n": "[10.0.0.5/24]",
	} {
		section, _, _, err := fromVIPManager(t, changed(vipManager, change), change)
		require.NoError(t, err, change)
		require.Contains(t, section, "addresses: "+want, change)
	}
}

// changed returns text with some settings overridden by lines.
func changed(text, lines string) string {
	if strings.HasPrefix(lines, "VIP_") {
		return text
	}
	for line := range strings.Lines(lines) {
		name, _, _ := strings.Cut(line, ":")
		var kept []string
		for old := range strings.Lines(text) {
			if !strings.HasPrefix(strings.ToLower(old), name+":") {
				kept = append(kept, old)
			}
		}
		text = strings.Join(kept, "") + strings.TrimSuffix(line, "\n") + "\n"
	}
	return text
}

// TestNotFromVIPManager checks that untranslatable configurations are rejected and other files are not recognized.
func TestNotFromVIPManager(t *testing.T) {
	for change, want := range map[string]string{
		"manager-type: hetzner":                                       "Hetzner's API",
		"dcs-type: patroni\ntrigger-key: /replica":                    "can only follow the primary",
		"trigger-key: /service/demo/sync":                             "can only follow the primary",
		"dcs-type: patroni\ntrigger-value: 503\ntrigger-key: /leader": "can only follow the primary",
		"ip: db.example.com":                                          "db.example.com",
		"ip: fd00::5\nnetmask: -1":                                    "netmask",
		"interface: ''":                                               "the interface is missing",
	} {
		_, _, recognized, err := fromVIPManager(t, changed(vipManager, change))
		require.True(t, recognized, change)
		require.ErrorContains(t, err, want, change)
	}
	_, _, recognized, err := fromVIPManager(t, full)
	require.NoError(t, err)
	require.False(t, recognized)
	_, _, recognized, _ = FromVIPManager(nil, nil)
	require.False(t, recognized)
}
