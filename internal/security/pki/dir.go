package pki

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// Dir is the directory that holds a member's certificates and secrets (pki.dir). Its methods create it with mode 0700
// and replace files atomically, with mode 0600. They must run as the directory's owner if they write.
type Dir string

// CACertPath returns the path of the CA's certificate.
func (d Dir) CACertPath() string { return filepath.Join(string(d), "ca.crt") }

// CAKeyPath returns the path of the CA's private key, which a witness does not have.
func (d Dir) CAKeyPath() string { return filepath.Join(string(d), "ca.key") }

// CertPath returns the path of the member's certificate.
func (d Dir) CertPath() string { return filepath.Join(string(d), "member.crt") }

// KeyPath returns the path of the member's private key.
func (d Dir) KeyPath() string { return filepath.Join(string(d), "member.key") }

// PasswordPath returns the path of an account's password, which a witness does not have.
func (d Dir) PasswordPath(account string) string {
	return filepath.Join(string(d), account+".password")
}

func (d Dir) write(name string, data []byte) error {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(name, data, 0o600)
}

// Clear deletes the files that the methods of Dir write. If d contains any other file, it is not pgregent's directory,
// and Clear deletes nothing.
func (d Dir) Clear() error {
	entries, err := os.ReadDir(string(d))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	own := []string{d.CAKeyPath(), d.CACertPath(), d.KeyPath(), d.CertPath(), d.bindingFile(), d.transitionKeysPath()}
	for _, account := range accounts {
		own = append(own, d.PasswordPath(account))
	}
	var found []string
	for _, e := range entries {
		name := filepath.Join(string(d), e.Name())
		if !slices.Contains(own, name) && !atomicfile.IsTemporary(name) {
			return fmt.Errorf("%s was not written by pgregent; move %s away, or choose another directory", name, d)
		}
		found = append(found, name)
	}
	for _, name := range found {
		if err := os.Remove(name); err != nil {
			return err
		}
	}
	return nil
}

func (d Dir) readAuthority() (cert, key []byte, err error) {
	if cert, err = os.ReadFile(d.CACertPath()); err != nil {
		return nil, nil, err
	}
	key, err = os.ReadFile(d.CAKeyPath())
	return cert, key, err
}

// LoadAuthority reads the CA. The error matches fs.ErrNotExist on a witness.
func (d Dir) LoadAuthority() (*Authority, error) {
	cert, key, err := d.readAuthority()
	if err != nil {
		return nil, err
	}
	return ParseAuthority(cert, key)
}

// LoadCertificate reads the member's certificate.
func (d Dir) LoadCertificate() (*x509.Certificate, error) { return ReadCertificate(d.CertPath()) }

// ReadCertificate reads the first certificate of a PEM file.
func ReadCertificate(name string) (*x509.Certificate, error) {
	certs, err := readCertificates(name)
	if err != nil {
		return nil, err
	}
	return certs[0], nil
}

// LoadCACertificates reads the certificates of the CAs that the member trusts. There is one, except during a
// [CAReplacement].
func (d Dir) LoadCACertificates() ([]*x509.Certificate, error) {
	return readCertificates(d.CACertPath())
}

func readCertificates(name string) ([]*x509.Certificate, error) {
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	certs, err := ParseCertificates(data)
	if err != nil {
		return nil, fmt.Errorf("parse the certificates in %s: %w", name, err)
	}
	return certs, nil
}

// Identity returns the subject of the member's certificate.
func (d Dir) Identity() (Identity, error) {
	cert, err := d.LoadCertificate()
	if err != nil {
		return Identity{}, err
	}
	return IdentityOf(cert)
}

// NewCertPool returns a pool that contains only the given CAs.
func NewCertPool(cas ...*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, ca := range cas {
		pool.AddCert(ca)
	}
	return pool
}

// ReissueCertificate replaces the member's certificate with one for id. It keeps the member's key, or creates it if it
// is missing. Only one file changes, so a server never reads a certificate together with the wrong key.
func (d Dir) ReissueCertificate(ca *Authority, id Identity, lifetime time.Duration) error {
	key, err := d.loadOrCreateKey()
	if err != nil {
		return err
	}
	cert, err := ca.Issue(id, key.Public(), lifetime)
	if err != nil {
		return err
	}
	return d.write(d.CertPath(), cert)
}

func (d Dir) loadOrCreateKey() (crypto.Signer, error) {
	data, err := os.ReadFile(d.KeyPath())
	if errors.Is(err, fs.ErrNotExist) {
		key, err := GenerateKey()
		if err != nil {
			return nil, err
		}
		return key, d.SaveKey(key)
	}
	if err != nil {
		return nil, err
	}
	key, err := parseKey(data)
	if err != nil {
		return nil, fmt.Errorf("parse the private key %s: %w", d.KeyPath(), err)
	}
	return key, nil
}

// GenerateKey returns a new private key for a member.
func GenerateKey() (crypto.Signer, error) {
	key, _, err := newKey()
	return key, err
}

// SaveKey replaces the member's private key.
func (d Dir) SaveKey(key crypto.Signer) error {
	data, err := encodeKey(key)
	if err != nil {
		return err
	}
	return d.write(d.KeyPath(), data)
}

// SaveCACert replaces the CA's certificate, which is in PEM format.
func (d Dir) SaveCACert(certPEM []byte) error { return d.write(d.CACertPath(), certPEM) }

// SaveCertificate replaces the member's certificate with one that another member issued. It changes nothing unless the
// certificate is valid now, was signed by the CA in d and matches the member's key.
func (d Dir) SaveCertificate(certPEM []byte) error {
	key, err := os.ReadFile(d.KeyPath())
	if err != nil {
		return err
	}
	if err := d.verifyKeyPair(certPEM, key); err != nil {
		return fmt.Errorf("the issued certificate is unusable: %w", err)
	}
	return d.write(d.CertPath(), certPEM)
}

// verifyKeyPair checks that a certificate matches a key, is valid now, and was signed by a CA in d.
func (d Dir) verifyKeyPair(certPEM, keyPEM []byte) error {
	cas, err := d.LoadCACertificates()
	if err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err == nil {
		_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: NewCertPool(cas...)})
	}
	return err
}
