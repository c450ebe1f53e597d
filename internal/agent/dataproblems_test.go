package agent

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCertificateError(t *testing.T) {
	rejected := func(cause error) string {
		return certificateRejectionReason(fmt.Errorf("identify: %w", &tls.CertificateVerificationError{Err: cause}))
	}
	require.Equal(t, "certificate signed by unknown authority", rejected(x509.UnknownAuthorityError{}))
	require.Equal(t, "certificate has expired or is not yet valid",
		rejected(x509.CertificateInvalidError{Reason: x509.Expired, Detail: "current time 2 is after 1"}))
	require.Empty(t, certificateRejectionReason(errors.New("connection refused")))
	require.Empty(t, certificateRejectionReason(nil))
}
