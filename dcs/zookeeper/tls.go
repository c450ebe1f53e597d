package zookeeper

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"github.com/pgregent/pgregent/dcs/internal/settings"
)

// tlsConfig returns the configuration for a new TLS connection. It reads the files each time.
func (c Config) tlsConfig() (*tls.Config, error) {
	t, err := settings.TLS(settings.Files{CACert: c.CACert, Cert: c.Cert, Key: c.Key,
		Decrypt: func(key []byte) ([]byte, error) { return decrypt(key, c.KeyPassword) }})
	if err == nil {
		t.InsecureSkipVerify = c.Insecure // verify: false asks for it
	}
	return t, err
}

// decrypt decrypts the key in a PEM file, if it is encrypted.
func decrypt(text []byte, password string) ([]byte, error) {
	for rest := text; ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return text, nil
		}
		switch {
		case block.Type == "ENCRYPTED PRIVATE KEY":
			return nil, errors.New("the key is encrypted in PKCS #8 format, which is not supported; " +
				"convert it with openssl rsa -traditional -aes256")
		case !strings.Contains(block.Headers["Proc-Type"], "ENCRYPTED"):
			continue
		case password == "":
			return nil, errors.New("the key is encrypted, but key_password is empty")
		}
		//nolint:staticcheck // Deprecated, but needed: the only encryption that Patroni's users have
		der, err := x509.DecryptPEMBlock(block, []byte(password))
		if err != nil {
			return nil, fmt.Errorf("cannot decrypt the key with key_password: %w", err)
		}
		return pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: der}), nil
	}
}
