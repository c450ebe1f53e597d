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
