package lifecycle

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/internal/pki"
)

// SetAddress changes the address of the stopped member that c, loaded from file, describes. It returns the previous
// host. The certificate is issued first and remains valid for both, so the member can start after an interruption.
func SetAddress(c *config.Config, file, host string) (previous string, err error) {
	switch {
	case c.IsWitness():
		return "", errors.New("a witness cannot issue itself a certificate; remove it with pgregent member remove, and join again")
	case c.PKI.Dir == "":
		return "", errors.New("the member has no pki section; change the addresses in its configuration file, and replace its certificates")
	case net.ParseIP(host) == nil && !regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9.-]*$`).MatchString(host):
		return "", fmt.Errorf("%q is not an IP address or a host name; give it without a port", host)
	}
	if previous, _, err = net.SplitHostPort(c.RestAPI.ConnectAddress); err != nil || previous == host {
		return previous, err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	changed, err := replaceHost(text, previous, host)
	if err != nil {
		return "", fmt.Errorf("%s: %w", file, err)
	}
	if err := AsOwner(c.PKI.Dir, func() error { return reissue(c, append(configuredHosts(c), host)) }); err != nil {
		return "", err
	}
	return previous, ReplaceConfig(file, file+".old", changed)
}

// replaceHost replaces a host in the listen and connect_address settings of a configuration file. It edits the text, so
// that comments and layout are kept.
func replaceHost(text []byte, from, to string) ([]byte, error) {
	setting := regexp.MustCompile(`^( +(?:peer_)?(listen|connect_address): *)["']?([^\s"']+):(\d+)["']?`)
	var changed []byte
	advertised := false
	for line := range strings.Lines(string(text)) {
		m := setting.FindStringSubmatch(line)
		var hosts []string
		if m != nil { // PostgreSQL can listen on a list of hosts.
			hosts = strings.Split(strings.NewReplacer("[", "", "]", "").Replace(m[3]), ",")
		}
		if i := slices.Index(hosts, from); i >= 0 {
			if m[2] == "listen" && net.ParseIP(to) == nil {
				return nil, fmt.Errorf("the member listens on %s, and cannot listen on a host name; set listen to 0.0.0.0 first", from)
			}
			advertised = advertised || m[2] == "connect_address"
			hosts[i] = to
			last := len(hosts) - 1
			hosts[last] = net.JoinHostPort(hosts[last], m[4])
			line = m[1] + strconv.Quote(strings.Join(hosts, ",")) + line[len(m[0]):]
		}
		changed = append(changed, line...)
	}
	if !advertised {
		return nil, fmt.Errorf("no line sets a connect_address to %s", from)
	}
	return changed, nil
}

// configuredHosts returns the hosts that the member's certificate must name.
func configuredHosts(c *config.Config) []string {
	addresses := []string{c.RestAPI.ConnectAddress, c.RestAPI.Listen}
	if e := c.Embedded; e != nil {
		addresses = append(addresses, e.ConnectAddress, e.PeerConnectAddress, e.PeerListen)
	}
	var hosts []string
	for _, address := range addresses {
		if host, _, err := net.SplitHostPort(address); err == nil && host != "" && !net.ParseIP(host).IsUnspecified() {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// reissue issues the member a certificate for the given hosts and for those of its current certificate, if it has one.
func reissue(c *config.Config, hosts []string) error {
	dir := pki.Dir(c.PKI.Dir)
	ca, err := dir.LoadAuthority()
	if err != nil {
		return err
	}
	current, _ := dir.Identity()
	id := pki.Identity{Name: c.Name, ID: cmp.Or(current.ID, rand.Text()), Hosts: slices.Concat(current.Hosts, hosts)}
	return dir.Reissue(ca, id, c.PKI.CertificateLifetime)
}
