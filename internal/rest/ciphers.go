package rest

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// supportedCipherSuites returns Go's TLS 1.2 cipher suites in order of preference.
func supportedCipherSuites() []uint16 {
	return []uint16{
		tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
		tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
		tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
		tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
		tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA,
		tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA,
		tls.TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA,
		tls.TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA,
		tls.TLS_RSA_WITH_AES_128_GCM_SHA256,
		tls.TLS_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_RSA_WITH_AES_128_CBC_SHA,
		tls.TLS_RSA_WITH_AES_256_CBC_SHA,
	}
}

// openSSLName returns the OpenSSL name of a suite.
func openSSLName(id uint16) string {
	return strings.NewReplacer("TLS_RSA_WITH_", "", "TLS_", "", "_WITH_", "-", "AES_", "AES", "_CBC", "",
		"POLY1305_SHA256", "POLY1305", "_", "-").Replace(tls.CipherSuiteName(id))
}

// parseCipherList parses an OpenSSL cipher list, limited to the suites that Go supports. Names are added in order. The
// prefixes ! and - remove suites and also accept names unknown to Go, such as aNULL. An empty list yields nil, which
// selects Go's defaults.
func parseCipherList(list string) ([]uint16, error) {
	if strings.TrimSpace(list) == "" {
		return nil, nil
	}
	var out, excluded []uint16
	for _, token := range strings.FieldsFunc(list, func(r rune) bool {
		return r == ':' || r == ',' || r == ' ' || r == ';'
	}) {
		op := token[0]
		word := strings.TrimLeft(token, "!-+")
		if strings.HasPrefix(word, "@") || strings.HasPrefix(word, "TLS_AES_") ||
			strings.HasPrefix(word, "TLS_CHACHA20_") {
			continue // a directive such as @STRENGTH, or a TLS 1.3 suite, which is always enabled
		}
		found := suitesMatching(word)
		switch {
		case op == '!':
			excluded = append(excluded, found...)
		case op == '-':
			out = slices.DeleteFunc(out, func(id uint16) bool { return slices.Contains(found, id) })
		case op == '+':
		case len(found) == 0:
			return nil, fmt.Errorf("unsupported cipher suite %q; use an OpenSSL name such as %s", token, openSSLName(supportedCipherSuites()[0]))
		}
		for _, id := range found {
			if op != '!' && op != '-' && op != '+' && !slices.Contains(out, id) {
				out = append(out, id)
			}
		}
	}
	out = slices.DeleteFunc(out, func(id uint16) bool { return slices.Contains(excluded, id) })
	if len(out) == 0 {
		return nil, errors.New("the list selects no supported cipher suite")
	}
	return out, nil
}

// suitesMatching returns the suites selected by a name or by keywords joined with +.
func suitesMatching(expression string) []uint16 {
	return slices.DeleteFunc(supportedCipherSuites(), func(id uint16) bool {
		if expression == openSSLName(id) || expression == tls.CipherSuiteName(id) {
			return false
		}
		for word := range strings.SplitSeq(strings.ToUpper(expression), "+") {
			if !keywordSelectsSuite(word, strings.ReplaceAll(tls.CipherSuiteName(id), "AES_", "AES")) {
				return true
			}
		}
		return false
	})
}

// keywordSelectsSuite reports whether an OpenSSL keyword selects the suite.
func keywordSelectsSuite(word, suite string) bool {
	switch word {
	case "ALL", "DEFAULT", "HIGH":
		return true
	case "TLSV1.2":
		return !strings.HasSuffix(suite, "_SHA")
	case "SHA", "SHA1":
		return strings.HasSuffix(suite, "_SHA")
	case "AESGCM":
		return strings.Contains(suite, "_GCM_")
	case "RSA", "KRSA":
		return strings.HasPrefix(suite, "TLS_RSA_")
	case "ARSA":
		return strings.Contains(suite, "_RSA_")
	case "EECDH", "KECDHE", "KEECDH", "ECDHE":
		return strings.Contains(suite, "_ECDHE_")
	case "AECDSA", "ECDSA":
		return strings.Contains(suite, "_ECDSA_")
	case "AES", "AES128", "AES256", "CHACHA20", "SHA256", "SHA384":
		return strings.Contains(suite, word)
	}
	return false
}
