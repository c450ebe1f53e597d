package initrig

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"time"

	"github.com/stretchr/testify/require"
)

// ExpireCertificate replaces the member's certificate with one that expired an hour ago. signer has the CA's key.
func (m *Member) ExpireCertificate(signer *Member) {
	t := m.Cluster.T
	ca, err := tls.LoadX509KeyPair(signer.PKIFile("ca.crt"), signer.PKIFile("ca.key"))
	require.NoError(t, err)
	pair, err := tls.LoadX509KeyPair(m.PKIFile("member.crt"), m.PKIFile("member.key"))
	require.NoError(t, err)
	pair.Leaf.NotBefore = time.Now().AddDate(0, 0, -90)
	pair.Leaf.NotAfter = time.Now().Add(-time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, pair.Leaf, ca.Leaf, pair.Leaf.PublicKey, ca.PrivateKey)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(m.PKIFile("member.crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
}
