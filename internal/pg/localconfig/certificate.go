package localconfig

import (
	"crypto/x509"
	"encoding/pem"
	"time"
)

// EarliestExpiry returns the earliest expiry among the certificates in pemData, or false if there is none.
func EarliestExpiry(pemData []byte) (expiry time.Time, ok bool) {
	for block, rest := pem.Decode(pemData); block != nil; block, rest = pem.Decode(rest) {
		cert, err := x509.ParseCertificate(block.Bytes)
		if err == nil && (!ok || cert.NotAfter.Before(expiry)) {
			expiry = cert.NotAfter
			ok = true
		}
	}
	return expiry, ok
}
