package pki

import (
	"crypto/x509"
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// A certificate lists each of its Identity.ClientNames twice: as a DNS name or IP address, which clients verify, and as
// the URI "pgregent:client-name:NAME", which they ignore. The certificate is the only record of the member's own hosts.
// Without the URI, a renewal could not tell the two kinds apart, and so could never remove a name.
const (
	clientNameScheme = "pgregent"
	clientNamePrefix = "client-name:"
)

// maxClientNames keeps a certificate well below the 32 kB that Java accepts in a handshake message.
const maxClientNames = 32

const maxDNSNameLength = 253

// dnsNamePattern matches a DNS name in lower case. Its last label is not a number, so that a mistyped IP address is an
// error. Clients accept a wildcard only in front of at least two labels.
var dnsNamePattern = regexp.MustCompile(`^(\*\.[a-z0-9_-]{1,63}\.)?([a-z0-9_-]{1,63}\.)*[a-z][a-z0-9_-]{0,62}$`)

// ParseClientNames validates DNS names and IP addresses for Identity.ClientNames. It returns them in canonical form,
// sorted and without duplicates.
func ParseClientNames(names []string) ([]string, error) {
	var parsed []string
	for _, given := range names {
		name := strings.TrimSuffix(strings.ToLower(given), ".")
		if ip, err := netip.ParseAddr(name); err == nil && ip.Zone() == "" {
			name = ip.Unmap().String()
		} else if len(name) > maxDNSNameLength || !dnsNamePattern.MatchString(name) {
			return nil, fmt.Errorf("%q is not a DNS name or an IP address; give it without a port or a prefix length", given)
		}
		parsed = append(parsed, name)
	}
	slices.Sort(parsed)
	if parsed = slices.Compact(parsed); len(parsed) > maxClientNames {
		return nil, fmt.Errorf("there are %d names, but the limit is %d; use a wildcard such as *.db.example.com",
			len(parsed), maxClientNames)
	}
	return parsed, nil
}

// withClientNames returns id with the given client names, except for those that are the member's own hosts. Those must
// stay in the certificate when the client name is removed.
func (id Identity) withClientNames(names []string) Identity {
	id.ClientNames = nil
	for _, name := range names {
		if !slices.Contains(id.Hosts, name) && !slices.Contains(loopbackHosts, name) {
			id.ClientNames = append(id.ClientNames, name)
		}
	}
	return id
}

func clientNameURI(name string) *url.URL {
	return &url.URL{Scheme: clientNameScheme, Opaque: clientNamePrefix + name}
}

func clientNamesOf(cert *x509.Certificate) (names []string) {
	for _, uri := range cert.URIs {
		if name, ok := strings.CutPrefix(uri.Opaque, clientNamePrefix); ok && uri.Scheme == clientNameScheme {
			names = append(names, name)
		}
	}
	return names
}
