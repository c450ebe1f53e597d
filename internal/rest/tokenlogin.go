package rest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/security/clustertoken"
	"github.com/pgregent/pgregent/internal/security/tokenregistry"
)

// authenticateToken sets x.caller or x.tokenRejection if the request has an API token, and reports whether it has. It needs no
// DCS, so a token works during an outage. It is not throttled, because a secret of 128 bits cannot be guessed.
func (a *API) authenticateToken(x *exchange) (hasToken bool) {
	username, password, _ := x.req.BasicAuth()
	id, secret, hasToken := clustertoken.ParseLogin(username, password)
	if !hasToken {
		return false
	}
	if !a.awaitProtected() {
		x.tokenRejection = &textResponse{http.StatusServiceUnavailable, errStarting.Text}
		return true
	}
	reject := func(format string, args ...any) bool {
		x.tokenRejection = &textResponse{http.StatusUnauthorized,
			fmt.Sprintf("the API token %.8q ", id) + fmt.Sprintf(format, args...) + "; create another on a member"}
		return true
	}
	tokens, changed := a.apiTokens()
	token, digest := tokens.Find(id), sha256.Sum256(secret)
	if subtle.ConstantTimeCompare(digest[:], token.Digest) != 1 {
		return reject("is wrong or was revoked")
	}
	x.caller = caller{name: fmt.Sprintf("token %s (%s)", token.Name, id)}
	switch {
	case !x.now.Before(token.Expires):
		return reject("expired at %s", token.Expires.Format(time.RFC3339))
	case !x.settings.trustsCAOf(token):
		// Whoever has the key of the old CA could pose as a member, and so obtain the secret from the token's holder.
		return reject("is for a certificate authority that was replaced")
	}
	x.caller.role, _ = ParseRole(token.Role)
	x.caller.token = token

	// A stream or a dump must not outlive the token.
	ctx, cancel := context.WithDeadline(x.req.Context(), token.Expires)
	x.req = x.req.WithContext(ctx)
	go func() {
		defer cancel()
		for ; tokens.Find(id).ID != "" && ctx.Err() == nil; tokens, changed = a.apiTokens() {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}()
	return true
}

// apiTokens returns the member's API tokens, including expired ones, and a channel that is closed when they may have changed.
func (a *API) apiTokens() (tokenregistry.APIRecords, <-chan struct{}) {
	if a.services.Protected == nil {
		return nil, nil
	}
	current, changed := a.services.Protected.Current()
	return current.Tokens, changed
}

// trustsCAOf reports whether the member trusts the CA that a token trusts.
func (s *settings) trustsCAOf(token tokenregistry.APIRecord) bool {
	return slices.ContainsFunc(s.cas, func(ca *x509.Certificate) bool {
		digest := sha256.Sum256(ca.Raw)
		return bytes.Equal(digest[:], token.CA)
	})
}

// parseCertificates returns the valid certificates in a PEM text.
func parseCertificates(text []byte) (all []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if certificate, err := x509.ParseCertificate(block.Bytes); err == nil {
			all = append(all, certificate)
		}
	}
	return all
}
