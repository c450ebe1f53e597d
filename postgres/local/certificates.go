package local

import (
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/certs"
)

// CertificateExpiry returns the time at which a PEM certificate chain expires, which is the earliest expiry among its
// certificates. It returns false if pemData holds no certificate.
func CertificateExpiry(pemData []byte) (expiry time.Time, ok bool) {
	return certs.EarliestExpiry(pemData)
}

// MarkCertificateChanged makes the next Configure reload a running server, so that it reads its TLS files again. Without it,
// the Server notices a change of the files within about ten seconds. It is safe for concurrent use.
func (s *Server) MarkCertificateChanged() { s.certificates.MarkChanged() }
