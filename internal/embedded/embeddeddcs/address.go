//go:build linux

package embeddeddcs

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/sys/fileowner"
)

var hostName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9.-]*$`)

// SetAddress changes the address of the stopped member, in its configuration file and in its certificate. host is an IP
// address or a host name, without a port. It returns the previous host, and saves the previous file with the suffix
// ".old". Open the member again for further operations.
//
// The certificate is issued first and remains valid for both hosts, so the member can start after an interruption.
func (m *Member) SetAddress(ctx context.Context, host string) (previous string, err error) {
	if err := m.checkStopped(ctx); err != nil {
		return "", err
	}
	switch {
	case m.file.IsWitness():
		return "", newError(admin.ErrRejected, "a witness cannot issue itself a certificate; remove it with pgregent "+
			"member remove %s, and join again", m.Name())
	case m.file.PKI.Dir == "":
		return "", newError(ErrNoPKI, "the member has no pki section; change the addresses in its configuration file, "+
			"and replace its certificates")
	case net.ParseIP(host) == nil && !hostName.MatchString(host):
		return "", newError(admin.ErrInvalid, "%q is not an IP address or a host name; give it without a port", host)
	}
	if previous, _, err = net.SplitHostPort(m.file.APIAddress); err != nil || previous == host {
		return previous, withErrorClass(admin.ErrInvalid, err)
	}
	text, err := os.ReadFile(m.path)
	if err != nil {
		return "", withErrorClass(admin.ErrInvalid, err)
	}
	changed, err := replaceHost(text, previous, host)
	if err != nil {
		return "", newError(admin.ErrInvalid, "change the address in %s: %w", m.path, err)
	}

	err = fileowner.RunAsOwner(m.file.PKI.Dir, func() error { return m.reissueCertificate(append(m.configuredHosts(), host)) })
	if err == nil {
		err = fileowner.ReplaceWithBackup(m.path, m.path+".old", changed)
	}
	return previous, withErrorClass(admin.ErrFailed, err)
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
func (m *Member) configuredHosts() []string {
	addresses := []string{m.file.APIAddress, m.file.APIListen}
	if e := m.etcd; e != nil {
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

// reissueCertificate issues the member a certificate for the given hosts and for those of its current certificate, if
// it has one.
func (m *Member) reissueCertificate(hosts []string) error {
	dir := m.pkiDir()
	ca, err := dir.LoadAuthority()
	if err != nil {
		return err
	}
	current, _ := dir.Identity()
	id := pki.Identity{Name: m.Name(), ID: cmp.Or(current.ID, rand.Text()), Hosts: slices.Concat(current.Hosts, hosts)}
	return dir.ReissueCertificate(ca, id, m.file.PKI.CertificateLifetime)
}
