package zookeeper

import (
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/pgregent/pgregent/dcs/internal/settings"
	"github.com/pgregent/pgregent/internal/security/pemkey"
)

// tlsConfig returns the configuration for a new TLS connection. It reads the files each time.
func (c Config) tlsConfig() (*tls.Config, error) {
	t, err := settings.NewTLSConfig(settings.TLSFiles{CACert: c.CACert, Cert: c.Cert, Key: c.Key,
		Decrypt: func(key []byte) ([]byte, error) { return decryptPEMKey(key, c.KeyPassword) }})
	if err == nil {
		t.InsecureSkipVerify = c.Insecure // requested with verify: false
	}
	return t, err
}

// decryptPEMKey decrypts the key in a PEM file, if it is encrypted.
func decryptPEMKey(text []byte, password string) ([]byte, error) {
	key, err := pemkey.Decrypt(text, password)
	switch {
	case err == nil:
		return key, nil
	case password == "":
		return nil, errors.New("the key is encrypted, but key_password is empty")
	}
	return nil, fmt.Errorf("cannot decrypt the key with key_password: %w", err)
}
