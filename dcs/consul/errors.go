package consul

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
	"github.com/pgregent/pgregent/dcs/internal/settings"
)

// Errors that this package generates for an attempt.
var (
	errNotConsul = errors.New("the server is not a Consul HTTP API")
	errRetryable = errors.New("the request had no effect") // the attempt may be repeated
	// errRejected is a rejection that matches none of the errors of package dcs.
	errRejected = errors.New("Consul rejected the request")
)

// retryableErrorf returns an error for a request that was not applied and may be repeated immediately, at any endpoint.
func retryableErrorf(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{errRetryable}, args...)...)
}

// classifyError returns the verdict for an attempt, and an error that matches those of package dcs and explains
// configuration problems. sent says whether a server may have received the request. status is the HTTP status, or 0 if
// there was no response.
//
// Only Consul's own error messages count as a rejection. A proxy can return an error for a write that Consul has
// applied, and the caller would then wrongly assume that nothing changed (hazard C1). When in doubt, the outcome is
// unknown.
func classifyError(err error, sent bool, status int) (hedged.Verdict, error) {
	switch {
	case err == nil:
		return hedged.Done, nil
	case errors.Is(err, dcs.ErrConflict), errors.Is(err, dcs.ErrSessionLost), errors.Is(err, dcs.ErrMalformed),
		errors.Is(err, errRejected):
		return hedged.Refused, err
	case errors.Is(err, errRetryable):
		return hedged.Failed, err
	case errors.Is(err, errNotConsul):
		return hedged.Misconfigured, err
	case isClientCertRejected(err):
		return hedged.Misconfigured, fmt.Errorf("the server rejected the client certificate; check cert and key: %w", err)
	case !sent:
		return classifyDialError(err)
	case status == 0, status == http.StatusOK, status == http.StatusConflict: // 200 and 409: the body was truncated
		return hedged.Unknown, err
	}
	return classifyStatus(err, status)
}

// classifyStatus classifies an HTTP error response.
func classifyStatus(err error, status int) (hedged.Verdict, error) {
	text := err.Error()
	contains := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
	}
	switch {
	// For a session renewal, the client library reports only the status code, so a bare 403 counts as an ACL error too.
	case status == http.StatusForbidden && (contains("Permission denied", "ACL", "lacks permission") ||
		text == "Unexpected response code: 403"):
		return hedged.Refused, fmt.Errorf(
			"the ACL token lacks permission to read and write under the prefix or to create sessions (check token): %w", err)
	case status == http.StatusRequestEntityTooLarge:
		return hedged.Refused, fmt.Errorf("%w: %w", dcs.ErrTooLarge, err)
	case status == http.StatusBadRequest:
		if contains("HTTP request to an HTTPS server") {
			return hedged.Misconfigured, fmt.Errorf("the server requires TLS; use https: %w", err)
		}
		return hedged.Refused, err
	case status == http.StatusNotFound, status == http.StatusMethodNotAllowed, status == http.StatusNotImplemented,
		status >= 300 && status < 400:
		return hedged.Misconfigured, fmt.Errorf("%w (status %d): %w", errNotConsul, status, err)
	case contains("rate limit", "rate limiting"):
		return hedged.Failed, err
	case status == http.StatusInternalServerError &&
		contains("No cluster leader", "node is not the leader", "rpc error getting client",
			"No known Consul servers"):
		// These errors mean that the request was not applied. Consul's canRetry (agent/consul/rpc.go) treats "no
		// leader" errors as safe to retry. The others occur before anything is forwarded to the Consul leader or
		// appended to its log.
		return hedged.Failed, err
	case contains("No path to datacenter"):
		return hedged.Misconfigured, fmt.Errorf("check the datacenter (dc): %w", err)
	}
	return hedged.Unknown, err
}

// isClientCertRejected reports whether the server rejected the client certificate or its absence. With TLS 1.3 the alert
// arrives after the client has sent its request, but the server checks the certificate before processing it (RFC 8446
// section 4.4.2.4).
func isClientCertRejected(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error" && strings.Contains(op.Err.Error(), "certificate")
}

// classifyDialError returns the verdict for a connection error, and adds a remedy if a setting caused it.
func classifyDialError(err error) (hedged.Verdict, error) {
	var invalid *tls.CertificateVerificationError
	var header tls.RecordHeaderError
	switch {
	case errors.Is(err, settings.ErrTLSFiles):
		return hedged.Misconfigured, err
	case errors.As(err, &invalid):
		return hedged.Misconfigured, fmt.Errorf("the server's certificate is not trusted; check cacert and the host name in the address: %w", err)
	case errors.As(err, &header):
		return hedged.Misconfigured, fmt.Errorf("the server does not use TLS; use http: %w", err)
	}
	return hedged.Failed, err
}

// classifyTxnErrors returns the reason why a transaction was rolled back. Its first conds operations are conditions.
// Consul also lists operations that failed only because another did, so a failed condition takes precedence.
func classifyTxnErrors(list api.TxnErrors, conds int) error {
	var conflict, session, delay, other error
	for _, e := range list {
		if e == nil {
			continue
		}
		switch serverErr := fmt.Errorf("%s", e.What); {
		case e.OpIndex < conds && isConditionFailure(e.What):
			conflict = fmt.Errorf("%w: %w", dcs.ErrConflict, serverErr)
		case strings.HasPrefix(e.What, "invalid session"), strings.HasPrefix(e.What, "missing session"):
			session = fmt.Errorf("%w: %w", dcs.ErrSessionLost, serverErr)
		case strings.Contains(e.What, "due to lock delay"):
			delay = retryableErrorf("%w", serverErr)
		case strings.Contains(e.What, "Permission denied"):
			other = fmt.Errorf("%w: the ACL token lacks permission to write under the prefix (check token): %w", errRejected,
				serverErr)
		default:
			other = fmt.Errorf("%w: %w", errRejected, serverErr)
		}
	}
	return cmp.Or(conflict, session, other, delay, retryableErrorf("the transaction was rolled back without an error message"))
}

// isConditionFailure recognizes Consul's messages for check-index and check-not-exists (agent/consul/state/txn.go,
// kvs.go).
func isConditionFailure(what string) bool {
	return strings.HasPrefix(what, "failed index check for key") ||
		strings.HasPrefix(what, "failed to check index, key") ||
		strings.HasPrefix(what, "key ") && strings.HasSuffix(what, "exists")
}

// parseMinTTL extracts the server's session_ttl_min from an error such as "Invalid Session TTL '10000000000', must be
// between [15s=24h0m0s]".
func parseMinTTL(err error) (time.Duration, bool) {
	m := ttlBoundsPattern.FindStringSubmatch(fmt.Sprint(err)) // err may be nil
	if m == nil {
		return 0, false
	}
	d, err := time.ParseDuration(m[1])
	return d, err == nil && d > 0 && d <= 24*time.Hour
}

var ttlBoundsPattern = regexp.MustCompile(`Invalid Session TTL '[^']*', must be between \[([0-9a-zµ.]{1,32})=`)
