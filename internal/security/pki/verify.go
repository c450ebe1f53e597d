package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
)

// ErrWitnessCertificate reports that a server that should be a data member has presented the certificate of a witness.
var ErrWitnessCertificate = errors.New("the server has the certificate of a witness, which has no REST API")

// VerifyMemberCertificate checks that cert is valid and was issued by one of the CAs, and returns its subject.
func VerifyMemberCertificate(cert *x509.Certificate, cas ...*x509.Certificate) (Identity, error) {
	if _, err := cert.Verify(x509.VerifyOptions{Roots: NewCertPool(cas...)}); err != nil {
		return Identity{}, fmt.Errorf("invalid member certificate: %w", err)
	}
	return IdentityOf(cert)
}

// TLSConfigTrustingDataMembers returns a TLS configuration that accepts any data member as the server, under any
// address. It does not accept a witness, which could otherwise collect a token and exchange it for the cluster's
// secrets.
func TLSConfigTrustingDataMembers(cas ...*x509.Certificate) *tls.Config {
	return RefusingWitnesses(&tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, //nolint:gosec // replaced by VerifyConnection
		VerifyConnection: func(state tls.ConnectionState) error {
			_, err := VerifyMemberCertificate(state.PeerCertificates[0], cas...)
			return err
		},
	})
}

// RefusingWitnesses returns a copy of config, which may be nil, that also refuses the certificate of a witness. The cluster's CA
// has issued that for the witness's etcd server, so it passes the usual verification. Every client that takes the address of a
// REST API from the DCS needs this check, because a witness can write there.
func RefusingWitnesses(config *tls.Config) *tls.Config {
	if config = config.Clone(); config == nil {
		config = &tls.Config{}
	}
	verify := config.VerifyConnection
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if state.PeerCertificates[0].Subject.CommonName == WitnessCommonName {
			return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: ErrWitnessCertificate}
		}
		if verify != nil {
			return verify(state)
		}
		return nil
	}
	return config
}
