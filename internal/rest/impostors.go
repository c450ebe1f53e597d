package rest

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/pki"
)

// The addresses of members come from the DCS, so whoever can write there chooses where a client connects. The functions in this
// file keep such a server from receiving the keys of a backup repository, or from making up the result of a restore test.

var (
	errWitnessCertificate = errors.New("the server has the certificate of a witness, which has no REST API")
	errNoTLS              = errors.New("the member does not use TLS; set restapi.certfile on it")
)

// refusingWitnesses returns a copy of config, which may be nil, that also refuses the certificate of a witness. The cluster's CA
// has issued that for the witness's etcd server, so it passes the usual verification.
func refusingWitnesses(config *tls.Config) *tls.Config {
	if config = config.Clone(); config == nil {
		config = &tls.Config{}
	}
	verify := config.VerifyConnection
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if state.PeerCertificates[0].Subject.CommonName == pki.WitnessCommonName {
			return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: errWitnessCertificate}
		}
		if verify != nil {
			return verify(state)
		}
		return nil
	}
	return config
}

// checkTransport refuses to send a request for an administrator's endpoint without TLS, if the members are known to serve TLS.
// Withholding the password is not enough for those endpoints, because their bodies hold secrets, data or code.
func (c *Client) checkTransport(req *http.Request) error {
	if !c.options.RequireTLS || req.URL.Scheme == "https" {
		return nil
	}
	isSensitive := slices.ContainsFunc(Endpoints(), func(e Endpoint) bool {
		return e.Role == RoleAdmin && e.Path == req.URL.Path && strings.Contains(e.Method, req.Method)
	})
	// The list of copies has connection strings, to which an administrator sends a password. Forged pg_hba rules would
	// make a proxy forward clients that it must refuse.
	if isSensitive || req.URL.Path == api.CopiesPath || req.URL.Path == api.HBAPath {
		return fmt.Errorf("rest: %s %s was not sent to %s: %w", req.Method, req.URL.Path, req.URL.Host, errNoTLS)
	}
	return nil
}
