package config

import (
	"cmp"
	"net"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/embedded"
)

// EmbeddedSection is the name of the section that configures the embedded DCS.
const EmbeddedSection = "embedded_etcd"

// IsWitness reports whether the member has a vote in the embedded DCS and no PostgreSQL. The postgresql and restapi
// sections of a witness are optional.
func (c *Config) IsWitness() bool { return c.Embedded != nil && c.Embedded.Witness }

// buildEmbedded returns the settings of the embedded DCS, or nil if it is not configured.
func buildEmbedded(r *reader, c *Config) *embedded.Config {
	if len(r.mapping(EmbeddedSection)) == 0 {
		return nil
	}
	const section = EmbeddedSection + "."
	file := func(name string) string {
		path := r.requiredString(section + name)
		if abs, err := filepath.Abs(path); err == nil && path != "" {
			return abs
		}
		return path
	}
	e := &embedded.Config{
		Name:    c.Name,
		Prefix:  "/" + strings.Trim(filepath.Join(c.Namespace, c.Scope), "/"),
		DataDir: file("data_dir"),
		Listen:  r.requiredString(section + "listen"),
		Hosts:   r.List(section + "hosts"),
		CACert:  file("cacert"),
		Cert:    file("cert"),
		Key:     file("key"),
		Witness: r.Bool(section + "witness"),
		Program: r.Text(section + "program"),
	}
	e.ConnectAddress = cmp.Or(r.Text(section+"connect_address"), e.Listen)
	e.PeerListen = cmp.Or(r.Text(section+"peer_listen"), withPortOf(e.Listen, ":"+strconv.Itoa(embedded.DefaultPeerPort)))
	e.PeerConnectAddress = cmp.Or(r.Text(section+"peer_connect_address"), withPortOf(e.ConnectAddress, e.PeerListen))

	r.checkListenIP(section+"listen", e.Listen)
	r.checkListenIP(section+"peer_listen", e.PeerListen)
	r.checkConnectAddress(section+"connect_address", e.ConnectAddress)
	r.checkConnectAddress(section+"peer_connect_address", e.PeerConnectAddress)
	for _, host := range e.Hosts {
		r.checkAddress(section+"hosts", host)
	}
	return e
}

// withPortOf returns the host of one address with the port of another, or "" if either is invalid.
func withPortOf(address, other string) string {
	host, _, hostErr := net.SplitHostPort(address)
	_, port, portErr := net.SplitHostPort(other)
	if hostErr != nil || portErr != nil {
		return ""
	}
	return net.JoinHostPort(host, port)
}

// checkListenIP is like checkAddress and also rejects host names, to which etcd does not bind.
func (r *reader) checkListenIP(path, addr string) {
	r.checkAddress(path, addr)
	if host, _, err := net.SplitHostPort(addr); err == nil && host != "localhost" && net.ParseIP(host) == nil {
		r.errorf("%s is %q, expected an IP address and a port, such as 0.0.0.0:2379", path, addr)
	}
}

// checkConnectAddress is like checkAddress and also rejects wildcard addresses.
func (r *reader) checkConnectAddress(path, addr string) {
	r.checkAddress(path, addr)
	if host, _, err := net.SplitHostPort(addr); err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		r.errorf("%s is %q; set it to an address that the other members can reach", path, addr)
	}
}
