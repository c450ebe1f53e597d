package localconfig

import (
	"slices"
	"testing"
)

func TestSplitListen(t *testing.T) {
	cases := []struct {
		in    string
		hosts []string
		port  int
		local string
	}{
		{"127.0.0.1:5433", []string{"127.0.0.1"}, 5433, "localhost"},
		{"*:5432", []string{"*"}, 5432, "localhost"},
		{"10.0.0.5, localhost:6000", []string{"10.0.0.5", "localhost"}, 6000, "localhost"},
		{"10.0.0.5,10.1.0.5:6000", []string{"10.0.0.5", "10.1.0.5"}, 6000, "10.0.0.5"},
		{"db1", []string{"db1"}, 5432, "db1"},
		{"[::1]:5433", []string{"::1"}, 5433, "::1"},
		{"fd00::5", []string{"fd00::5"}, 5432, "fd00::5"},
		{"fd00::5,10.0.0.5:5433", []string{"fd00::5", "10.0.0.5"}, 5433, "fd00::5"},
	}
	for _, c := range cases {
		hosts, port, err := SplitListen(c.in)
		if err != nil || !slices.Equal(hosts, c.hosts) || port != c.port || LocalHost(hosts) != c.local {
			t.Errorf("%q: %v %d %v, want %v %d", c.in, hosts, port, err, c.hosts, c.port)
		}
	}
}
