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
)

// Replacement holds what one member needs to move to a new CA, in PEM format. It includes a new key for the member,
// because whoever has the old one could use the new certificate.
//
// A member applies it with [Dir.Trust], [Dir.Switch] and [Dir.Retire]. Each of them can be repeated, and must have been
// applied on all members before the next.
type Replacement struct {
	CACert string `json:"ca_cert"`
	CAKey  string `json:"ca_key,omitempty"` // empty for a witness
	Cert   string `json:"cert"`
	Key    string `json:"key"`
}

// NewReplacements creates a CA, and returns a Replacement for each member by name.
func NewReplacements(cluster string, members []Identity, lifetime time.Duration) (map[string]Replacement, error) {
	caCert, caKey, err := newAuthority(cluster)
	if err != nil {
		return nil, err
	}
	ca, err := ParseAuthority(caCert, caKey)
	if err != nil {
		return nil, err
	}
	all := map[string]Replacement{}
	for _, id := range members {
		key, keyPEM, err := newKey()
		if err != nil {
			return nil, err
		}
		cert, err := ca.Issue(id, key.Public(), lifetime)
		if err != nil {
			return nil, err
		}
		r := Replacement{CACert: string(caCert), Cert: string(cert), Key: string(keyPEM)}
		if !id.Witness {
			r.CAKey = string(caKey)
		}
		all[id.Name] = r
	}
	return all, nil
}

// CheckReplacement returns the certificate of the new CA, or an error unless r is complete and was made for the member.
func (d Dir) CheckReplacement(r Replacement) (*x509.Certificate, error) {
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

// Trust adds the new CA to those that the member trusts.
func (d Dir) Trust(r Replacement) error {
	trusted, err := os.ReadFile(d.CACert())
	if err != nil || bytes.Contains(trusted, []byte(r.CACert)) {
		return err
	}
	return d.SaveCACert(slices.Concat(bytes.TrimSpace(trusted), []byte("\n"+r.CACert)))
}

// Switch replaces the member's key and certificate, and the CA's key. It does nothing if they are from the new CA
// already, because the certificate may have been renewed since.
func (d Dir) Switch(r Replacement) error {
	cas, err := ParseCertificates([]byte(r.CACert))
	if err != nil {
		return err
	}
	if pair, err := tls.LoadX509KeyPair(d.Cert(), d.Key()); err == nil && pair.Leaf.CheckSignatureFrom(cas[0]) == nil {
		return nil
	}
	if err := d.verifyKeyPair([]byte(r.Cert), []byte(r.Key)); err != nil {
		return fmt.Errorf("the new certificate is unusable: %w", err)
	}
	// The member's key is written first, so that HasKeyOf detects any interruption.
	if err := d.write(d.Key(), []byte(r.Key)); err != nil {
		return err
	}
	if r.CAKey != "" {
		if err := d.write(d.CAKey(), []byte(r.CAKey)); err != nil {
			return err
		}
	}
	return d.write(d.Cert(), []byte(r.Cert))
}

// HasKeyOf reports whether Switch has begun. Until it has finished, the member's key does not match its certificate.
func (d Dir) HasKeyOf(r Replacement) bool {
	key, err := os.ReadFile(d.Key())
	return err == nil && string(key) == r.Key
}

// Retire makes the new CA the only one that the member trusts.
func (d Dir) Retire(r Replacement) error { return d.SaveCACert([]byte(r.CACert)) }

// ErrReplacing reports that a member trusts more than one CA.
var ErrReplacing = errors.New("the cluster's certificate authority is being replaced; finish that with pgregent ca retire")
