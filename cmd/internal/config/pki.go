package config

import (
	"time"

	"github.com/pgregent/pgregent/internal/pki"
)

// PKI holds the pki section.
type PKI struct {
	Dir                 string // empty if pgregent does not manage the member's certificate
	CertificateLifetime time.Duration
}

func buildPKI(r *reader) PKI {
	p := PKI{Dir: r.Text("pki.dir"), CertificateLifetime: r.seconds("pki.certificate_lifetime", pki.DefaultLifetime)}
	if p.CertificateLifetime < pki.MinLifetime || p.CertificateLifetime > pki.MaxLifetime {
		r.errorf("pki.certificate_lifetime is %s, expected %.0f to %.0f seconds", r.Text("pki.certificate_lifetime"),
			pki.MinLifetime.Seconds(), pki.MaxLifetime.Seconds())
	}
	return p
}

// ExportDCSSection returns the section of an external DCS for another member's file. A secret that was read from a file
// is represented only by the name of that file.
func (c *Config) ExportDCSSection() map[string]any {
	section, exported := c.Section(c.DCSSectionName()), map[string]any{}
	for name, value := range section {
		if section[name+secretFileSuffix] == nil {
			exported[name] = value
		}
	}
	return map[string]any{c.DCSSectionName(): exported}
}
