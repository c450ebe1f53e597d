// Package join admits new members to a cluster that pgregent init created. It implements join tokens, the endpoints
// that every data member serves next to its REST API, and their client.
//
// A join has three steps. The new member fetches the CA's certificate and compares it with the hash in the token. It
// then presents the token over a verified connection, and both sides check that the join can succeed, which changes
// nothing. Finally it obtains a certificate and, unless it is a witness, the cluster's secrets. The membership of etcd
// is not changed here: the member adds itself when it starts.
package join

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"strings"
)

const (
	tokenPrefix = "pgr1"
	secretSize  = 16
)

// Token authorizes any number of joins until it expires or is revoked. It is a secret. Formatting a Token prints only
// its ID.
type Token struct {
	ID string
	// Servers are the host:port addresses of the REST APIs of the data members at the time the token was created.
	Servers []string

	secret [secretSize]byte
	caHash [sha256.Size]byte // of the CA's certificate in DER format
}

// String returns the token's ID.
func (t Token) String() string { return t.ID }

// MatchesCA reports whether ca is the certificate authority of the cluster that issued the token.
func (t Token) MatchesCA(ca *x509.Certificate) bool { return sha256.Sum256(ca.Raw) == t.caHash }

// Encode returns the token in the form that the operator passes to pgregent join.
func (t Token) Encode() string {
	body := slices.Concat(t.secret[:], t.caHash[:], []byte(strings.Join(t.Servers, ",")))
	body = binary.BigEndian.AppendUint32(body, crc32.ChecksumIEEE(body))
	return tokenPrefix + "." + t.ID + "." + base64.RawURLEncoding.EncodeToString(body)
}

// ParseToken is the inverse of Encode. Its error does not contain text.
func ParseToken(text string) (Token, error) {
	errMalformed := errors.New("the join token is malformed or incomplete; " +
		"copy all of it, or run pgregent token create on a member")
	parts := strings.Split(strings.TrimSpace(text), ".")
	if len(parts) != 3 || parts[0] != tokenPrefix {
		return Token{}, errMalformed
	}
	body, err := base64.RawURLEncoding.DecodeString(parts[2])
	if err != nil || len(body) <= secretSize+sha256.Size+crc32.Size {
		return Token{}, errMalformed
	}
	body, checksum := body[:len(body)-crc32.Size], body[len(body)-crc32.Size:]
	if crc32.ChecksumIEEE(body) != binary.BigEndian.Uint32(checksum) {
		return Token{}, errMalformed
	}
	return Token{
		ID:      parts[1],
		Servers: strings.Split(string(body[secretSize+sha256.Size:]), ","),
		secret:  [secretSize]byte(body),
		caHash:  [sha256.Size]byte(body[secretSize:]),
	}, nil
}
