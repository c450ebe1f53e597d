package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// CAReplacement holds what one member needs to move to a new CA, in PEM format. It includes a new key for the member,
// because whoever has the old one could use the new certificate.
//
// A member applies it with [Dir.TrustNewCA], [Dir.SwitchToNewCA] and [Dir.DistrustOldCAs]. Each of them can be
// repeated, and must have been applied on all members before the next.
type CAReplacement struct {
	CACert string `json:"ca_cert"`
	CAKey  string `json:"ca_key,omitempty"` // empty for a witness
	Cert   string `json:"cert"`
	Key    string `json:"key"`
}

// NewCAReplacements creates a CA, and returns a CAReplacement for each member by name.
func NewCAReplacements(cluster string, members []Identity, lifetime time.Duration) (map[string]CAReplacement, error) {
	caCert, caKey, err := newAuthority(cluster)
	if err != nil {
		return nil, err
	}
	ca, err := ParseAuthority(caCert, caKey)
	if err != nil {
		return nil, err
	}
	all := map[string]CAReplacement{}
	for _, id := range members {
		key, keyPEM, err := newKey()
		if err != nil {
			return nil, err
		}
		cert, err := ca.Issue(id, key.Public(), lifetime)
		if err != nil {
			return nil, err
		}
		r := CAReplacement{CACert: string(caCert), Cert: string(cert), Key: string(keyPEM)}
		if !id.Witness {
			r.CAKey = string(caKey)
		}
		all[id.Name] = r
	}
	return all, nil
}

// CheckReplacement returns the certificate of the new CA, or an error unless r is complete and was made for the member.
func (d Dir) CheckReplacement(r CAReplacement) (*x509.Certificate, error) {
	pair, err := tls.X509KeyPair([]byte(r.Cert), []byte(r.Key))
	if err != nil {
		return nil, err
	}
	id, err := IdentityOf(pair.Leaf)
	if err != nil {
		return nil, err
	}
	own, err := d.Identity()
	switch {
	case err != nil:
		return nil, err
	case id.Name != own.Name:
		return nil, fmt.Errorf("it is for the member %s, but this is %s", id.Name, own.Name)
	case id.Witness != own.Witness || !slices.Equal(id.Hosts, own.Hosts):
		return nil, fmt.Errorf("it was made for a member at %v, but this one is at %v", id.Hosts, own.Hosts)
	case !id.Witness:
		if _, err := ParseAuthority([]byte(r.CACert), []byte(r.CAKey)); err != nil {
			return nil, err
		}
	}
	cas, err := ParseCertificates([]byte(r.CACert))
	if err != nil {
		return nil, err
	}
	return cas[0], pair.Leaf.CheckSignatureFrom(cas[0])
}

// TrustNewCA adds the new CA to those that the member trusts.
func (d Dir) TrustNewCA(r CAReplacement) error {
	trusted, err := os.ReadFile(d.CACertPath())
	if err != nil || bytes.Contains(trusted, []byte(r.CACert)) {
		return err
	}
	if err := d.saveTransitionKeys(r); err != nil {
		return err
	}
	return d.SaveCACert(slices.Concat(bytes.TrimSpace(trusted), []byte("\n"+r.CACert)))
}

// SwitchToNewCA replaces the member's key and certificate, and the CA's key. It does nothing if they are from the new CA
// already, because the certificate may have been renewed since.
func (d Dir) SwitchToNewCA(r CAReplacement) error {
	cas, err := ParseCertificates([]byte(r.CACert))
	if err != nil {
		return err
	}
	if pair, err := tls.LoadX509KeyPair(d.CertPath(), d.KeyPath()); err == nil && pair.Leaf.CheckSignatureFrom(cas[0]) == nil {
		return nil
	}
	if err := d.verifyKeyPair([]byte(r.Cert), []byte(r.Key)); err != nil {
		return fmt.Errorf("the new certificate is unusable: %w", err)
	}
	// The member's key is written first, so that HasBegunSwitchTo detects any interruption.
	if err := d.write(d.KeyPath(), []byte(r.Key)); err != nil {
		return err
	}
	if r.CAKey != "" {
		if err := d.write(d.CAKeyPath(), []byte(r.CAKey)); err != nil {
			return err
		}
	}
	return d.write(d.CertPath(), []byte(r.Cert))
}

// HasBegunSwitchTo reports whether SwitchToNewCA has begun. Until it has finished, the member's key does not match its
// certificate.
func (d Dir) HasBegunSwitchTo(r CAReplacement) bool {
	key, err := os.ReadFile(d.KeyPath())
	return err == nil && string(key) == r.Key
}

// DistrustOldCAs makes the new CA the only one that the member trusts.
func (d Dir) DistrustOldCAs(r CAReplacement) error {
	if err := atomicfile.Remove(d.transitionKeysPath()); err != nil {
		return err
	}
	return d.SaveCACert([]byte(r.CACert))
}

// ErrReplacing reports that a member trusts more than one CA.
var ErrReplacing = errors.New("the cluster's certificate authority is being replaced; finish that with pgregent ca retire")
