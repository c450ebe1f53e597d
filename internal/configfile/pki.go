package configfile

import (
	"time"

	"github.com/pgregent/pgregent/internal/pki"
)

// PKI holds the pki section.
type PKI struct {
	Dir                 string // empty if pgregent does not manage the member's certificate
	CertificateLifetime time.Duration
}

func readPKI(r *Reader) PKI {
	p := PKI{Dir: r.Text("pki.dir"), CertificateLifetime: r.Seconds("pki.certificate_lifetime", pki.DefaultLifetime)}
	if p.CertificateLifetime < pki.MinLifetime || p.CertificateLifetime > pki.MaxLifetime {
		r.Errorf("pki.certificate_lifetime is %s, expected %.0f to %.0f seconds", r.Text("pki.certificate_lifetime"),
			pki.MinLifetime.Seconds(), pki.MaxLifetime.Seconds())
	}
	return p
}
