package proxy

import (
	"cmp"
	"crypto/x509"
	"errors"
	"maps"
	"net"
	"net/http"
	"slices"
)

// failureCause is what an error shows about why a member does not report the topology. A higher value takes precedence: a
// member that rejects the proxy explains more than another that is down at the same time.
type failureCause int

const (
	causeUnreachable failureCause = iota
	causeUnknown
	causeNoTLS
	causeUnknownCA
	causeCredentials
)

func causeOf(err error) failureCause {
	var response *responseError
	var operation *net.OpError
	var network net.Error
	switch {
	case errors.As(err, &response):
		// A member responds with 429 after repeated wrong passwords.
		if slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests}, response.code) {
			return causeCredentials
		}
	case errors.Is(err, errCAMismatch), errors.As(err, new(x509.UnknownAuthorityError)):
		return causeUnknownCA
	case errors.Is(err, errNoTLS):
		return causeNoTLS
	case errors.Is(err, errStreamStalled),
		errors.As(err, &operation) && operation.Op == "dial",
		errors.As(err, &network) && network.Timeout():
		return causeUnreachable
	}
	return causeUnknown
}

// remedy returns the advice for a proxy to which no member reports.
func (c failureCause) remedy(usesToken bool) string {
	const newToken = "restart the proxy with a new token from pgregent token create --proxy"
	switch {
	case c == causeCredentials && usesToken:
		return newToken
	case c == causeCredentials:
		return "restart the proxy with a user name and password, or a client certificate, that has the role read (operator for a pool)"
	case c == causeUnknownCA && usesToken:
		return "the proxy does not know the CA of the member's certificate; if the cluster's CA was replaced, " + newToken
	case c == causeUnknownCA:
		return "restart the proxy with the certificate of the CA that has issued the member's certificate"
	case c == causeNoTLS:
		return "set restapi.certfile on the member"
	case c == causeUnreachable && usesToken:
		return "no known address responds; if the members were replaced or have moved, " + newToken +
			"; otherwise check that they are running and that this machine can reach their REST API"
	case c == causeUnreachable:
		return "no known address responds; check the URLs, that the members are running, and that this machine can reach their REST API"
	}
	return "the cause is unknown; see the error, and run pgregent check on a member"
}

// mostInformativeFailure returns the entry of failures whose cause takes precedence. failures maps URLs to errors, and must
// not be empty.
func mostInformativeFailure(failures map[string]error) (url string, err error) {
	url = slices.MaxFunc(slices.Sorted(maps.Keys(failures)), func(a, b string) int {
		return cmp.Compare(causeOf(failures[a]), causeOf(failures[b]))
	})
	return url, failures[url]
}
