//go:build linux

package certs

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

func selfSignedPEM(t *testing.T, notAfter time.Time) (cert, key []byte) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{NotAfter: notAfter}
	cert, err = x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	key, err = x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
}

func TestCertificateWatcher(t *testing.T) {
	dir := t.TempDir()
	write := func(name string, data []byte) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	files := tlsFiles{Cert: "server.crt", Key: "server.key", CA: "ca.crt"}
	now := time.Now().Add(time.Hour).UTC().Truncate(time.Second)
	var w Watcher
	check := func(step string, reload, problem bool, expiry time.Time) {
		t.Helper()
		w.recordFileState(files, readTLSFiles(dir, files), now)
		st := postgres.Status{Responding: true, Data: postgres.DataReady}
		w.FillStatus(&st, now)
		require.Equal(t, reload, w.ConsumeChangeFlag(), step)
		require.Equal(t, problem, len(st.Problems) > 0, step)
		require.Equal(t, expiry, st.CertificateExpiry["ssl_cert_file"], step)
	}

	expired, valid := now.Add(-time.Hour), now.Add(time.Hour)
	cert, key := selfSignedPEM(t, expired)
	write(files.Cert, cert)
	write(files.Key, key)
	write(files.CA, cert)
	check("an expired certificate that is already loaded", false, true, expired)

	cert, key = selfSignedPEM(t, valid)
	write(files.Cert, cert)
	check("a new certificate without its key", false, true, expired)
	write(files.Key, key)
	require.NoError(t, os.Chmod(filepath.Join(dir, files.Key), 0o644))
	check("a key that PostgreSQL rejects", false, true, expired)
	require.NoError(t, os.Chmod(filepath.Join(dir, files.Key), 0o600))
	check("a complete renewal", true, false, valid)
	check("no change", false, false, valid)
	write(files.CA, cert)
	check("a new CA", true, false, valid)

	files = tlsFiles{}
	check("ssl is off", false, false, time.Time{})
}
