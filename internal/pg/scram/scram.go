// Package scram creates and checks passwords in the form in which PostgreSQL stores them (RFC 5803). It does not apply
// SASLprep, so passwords must be ASCII.
package scram

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"regexp"
	"strconv"
)

// NewVerifier returns the stored form of a password, with a random salt. Sending that form keeps the password out of the
// server's log.
func NewVerifier(password string) (string, error) {
	const iterations = 4096 // PostgreSQL's default
	salt := make([]byte, 16)
	_, _ = rand.Read(salt) // never fails
	return formatVerifier(password, salt, iterations)
}

// verifierPattern matches the iteration count and the salt. The count is limited, because it determines the time of a check.
var verifierPattern = regexp.MustCompile(`^SCRAM-SHA-256\$(\d{1,5}):([^$]+)\$`)

// Matches reports whether verifier is a stored form of password with fewer than 100,000 iterations.
func Matches(verifier, password string) bool {
	match := verifierPattern.FindStringSubmatch(verifier)
	if match == nil {
		return false
	}
	iterations, _ := strconv.Atoi(match[1])
	salt, _ := base64.StdEncoding.DecodeString(match[2]) // An invalid salt yields another verifier.
	expected, err := formatVerifier(password, salt, iterations)
	return err == nil && expected == verifier
}

func formatVerifier(password string, salt []byte, iterations int) (string, error) {
	salted, err := pbkdf2.Key(sha256.New, password, salt, iterations, sha256.Size)
	if err != nil {
		return "", err
	}
	sign := func(text string) []byte {
		mac := hmac.New(sha256.New, salted)
		mac.Write([]byte(text))
		return mac.Sum(nil)
	}
	storedKey := sha256.Sum256(sign("Client Key"))
	encode := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", iterations, encode(salt), encode(storedKey[:]),
		encode(sign("Server Key"))), nil
}
