package join

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/security/clustertoken"
)

// CreateProxyToken creates a token that grants GET /topology. It does not expire if ttl is zero. Its servers are those of
// [CreateToken].
func CreateProxyToken(ctx context.Context, store dcs.Store, ca *x509.Certificate, self string, ttl time.Duration) (Token, error) {
	t := clustertoken.New(clustertoken.Proxy, ca)
	record := TokenRecord{ID: t.ID, Proxy: true, Digest: proxyTokenDigest(t.Secret())}
	if ttl != 0 {
		record.Expires = expiryAfter(ttl)
	}
	return storeToken(ctx, store, t, record, self)
}

// proxyTokenDigest does not depend on the CA's key, so that proxies keep working when the CA is replaced. A writer of the DCS
// can therefore create a proxy token, but the token reveals less than the DCS does.
func proxyTokenDigest(secret []byte) []byte {
	sum := sha256.Sum256(secret)
	return sum[:]
}

// VerifyProxyToken returns an error unless snap holds a valid proxy token with the given ID and secret.
func VerifyProxyToken(snap dcs.Snapshot, id string, secret []byte) error {
	const remedy = "; run pgregent token create --proxy on a member"
	record := decodeRegistry(snap).find(id)
	switch {
	case !record.Proxy || !hmac.Equal(proxyTokenDigest(secret), record.Digest):
		return errors.New("the proxy token is wrong or was revoked" + remedy)
	case record.isExpiredAt(time.Now()):
		return fmt.Errorf("the proxy token expired at %s"+remedy, record.Expires.Format(time.RFC3339))
	}
	return nil
}
