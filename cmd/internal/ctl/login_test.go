package ctl

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/pgenv"
	"github.com/pgregent/pgregent/postgres/local"
)

func TestApplyLibpqOnlyOptions(t *testing.T) {
	_, key, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "ca"}, SubjectKeyId: []byte{1}, KeyUsage: x509.KeyUsageCRLSign}
	list, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{Number: big.NewInt(1),
		RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(7), RevocationTime: time.Unix(1, 0)}}}, ca, key)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "0a1b2c3d.r0")
	require.NoError(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: list}), 0o600))

	connect := func(account local.Credentials, issuer string, serial int64) error {
		config, err := pgenv.ParseConfig("host=db port=5432 sslmode=require")
		require.NoError(t, err)
		if err := applyLibpqOnlyOptions(config, account); err != nil {
			return err
		}
		server := &x509.Certificate{Issuer: pkix.Name{CommonName: issuer}, SerialNumber: big.NewInt(serial)}
		return config.TLSConfig.VerifyConnection(tls.ConnectionState{PeerCertificates: []*x509.Certificate{server}})
	}
	require.Error(t, connect(local.Credentials{SSLCRL: file}, "ca", 7))
	require.Error(t, connect(local.Credentials{SSLCRLDir: filepath.Dir(file)}, "ca", 7))
	require.Error(t, connect(local.Credentials{GSSEncMode: "require"}, "ca", 8))
	require.NoError(t, connect(local.Credentials{SSLCRL: file}, "ca", 8))
	require.NoError(t, connect(local.Credentials{SSLCRL: file}, "other", 7))
	require.NoError(t, connect(local.Credentials{}, "ca", 7))
}
