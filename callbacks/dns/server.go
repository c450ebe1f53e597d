package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/miekg/dns"
)

// readOwnershipClaim returns the text of the claim's TXT record, or "" if there is none.
func (n *updater) readOwnershipClaim(ctx context.Context, server string) (string, error) {
	m := new(dns.Msg).SetQuestion(n.claimName, dns.TypeTXT)
	m.RecursionDesired = false
	r, err := n.sendSigned(ctx, server, m)
	if err != nil {
		return "", err
	}
	if !r.Authoritative {
		return "", permanentErrorf("the server is not authoritative for the zone %s: use the primary server of the zone", n.zone)
	}
	var all []string
	for _, rr := range r.Answer {
		if txt, ok := rr.(*dns.TXT); ok {
			all = append(all, strings.Join(txt.Txt, ""))
		}
	}
	return strings.Join(all, "\n"), nil // multiple records do not parse as a valid claim
}

// sendUpdate sends an RFC 2136 update. It reports whether the prerequisites held and the changes were applied.
func (n *updater) sendUpdate(ctx context.Context, server string, m *dns.Msg) (bool, error) {
	r, err := n.sendSigned(ctx, server, m)
	return err == nil && r.Rcode == dns.RcodeSuccess, err
}

// sendSigned signs and sends a message and validates the response. A response returned without an error is signed, and
// reports success, a missing name or a failed prerequisite.
func (n *updater) sendSigned(ctx context.Context, server string, m *dns.Msg) (*dns.Msg, error) {
	network := "udp"
	if n.useTCP {
		network = "tcp"
	}
	r, err := n.exchange(ctx, network, server, m)
	if err == nil && r.Truncated && !n.useTCP {
		r, err = n.exchange(ctx, "tcp", server, m)
	}
	return r, err
}

// exchange uses a new connection for each message, because the library would sign a second message as a continuation of
// the first.
// See test/upstream/miekg-dns-second-signed-request.sh.
func (n *updater) exchange(ctx context.Context, network, server string, m *dns.Msg) (*dns.Msg, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	client := dns.Client{Net: network, Timeout: queryTimeout,
		TsigSecret: map[string]string{n.tsigKey.name: n.tsigKey.secret}}
	signed := n.now()
	m.SetTsig(n.tsigKey.name, n.tsigKey.algorithm, 300, signed.Unix()) // sending removes the TSIG record again
	r, _, err := client.ExchangeContext(ctx, m, server)
	if r != nil {
		if t := r.IsTsig(); t != nil && t.Error != 0 {
			return nil, n.explainTSIGError(t, signed)
		}
		switch r.Rcode {
		case dns.RcodeSuccess, dns.RcodeNameError, dns.RcodeYXRrset, dns.RcodeNXRrset:
		default:
			return nil, n.explainRcode(m, r.Rcode)
		}
		if err == nil && r.IsTsig() == nil {
			err = dns.ErrNoSig
		}
	}
	return r, n.explainExchangeError(err, network)
}

// permanentError is an error that will recur until the configuration changes.
type permanentError struct{ text string }

func (r permanentError) Error() string { return r.text }

func permanentErrorf(format string, args ...any) error {
	return permanentError{fmt.Sprintf(format, args...)}
}

// explainTSIGError explains why the server rejected the signature (RFC 8945, 5.2).
func (n *updater) explainTSIGError(t *dns.TSIG, signed time.Time) error {
	key := strings.TrimSuffix(n.tsigKey.name, ".")
	switch t.Error {
	case dns.RcodeBadKey:
		return permanentErrorf("BADKEY: the server has no key %s with the algorithm %s: add the key to the server, or correct Key", key,
			strings.TrimSuffix(n.tsigKey.algorithm, "."))
	case dns.RcodeBadSig:
		return permanentErrorf("BADSIG: the server has a different secret for the key %s: correct Key", key)
	case dns.RcodeBadTime:
		serverTime, err := strconv.ParseInt(t.OtherData, 16, 64)
		if err != nil {
			return permanentErrorf("BADTIME: the clocks of this machine and the server differ too much: synchronize them")
		}
		off := time.Unix(serverTime, 0).Sub(signed.Truncate(time.Second))
		if off < 0 {
			return permanentErrorf("BADTIME: the server's clock is %v behind this machine's: synchronize them", -off)
		}
		return permanentErrorf("BADTIME: the server's clock is %v ahead of this machine's: synchronize them", off)
	}
	return permanentErrorf("the server rejected the signature: %s", dns.RcodeToString[int(t.Error)])
}

// explainRcode returns an error with a remedy for a response code that rejects m.
func (n *updater) explainRcode(m *dns.Msg, code int) error {
	remedy := "see the server's log"
	switch code {
	case dns.RcodeRefused:
		if m.Opcode == dns.OpcodeQuery {
			remedy = fmt.Sprintf("it does not have the zone %s, or refuses queries from this host: correct Zone, use the primary server of the zone, or check its allow-query", n.zone)
			break
		}
		remedy = fmt.Sprintf("allow the key %s to update %s and %s (update-policy), and check that the zone is not frozen",
			strings.TrimSuffix(n.tsigKey.name, "."), n.name, n.claimName)
	case dns.RcodeNotAuth, dns.RcodeNotZone:
		if m.Opcode == dns.OpcodeQuery { // PowerDNS does not say why it rejects a signature
			remedy = fmt.Sprintf("it rejected the signature: check that it has the key %s with this secret, and that the clocks agree",
				strings.TrimSuffix(n.tsigKey.name, "."))
			break
		}
		remedy = fmt.Sprintf("it does not have the zone %s: correct Zone, or use a server that has it", n.zone)
	case dns.RcodeServerFailure:
		remedy = fmt.Sprintf("check its log: it may be unable to load the zone %s, or to write to the directory of the zone file",
			n.zone)
	case dns.RcodeNotImplemented:
		remedy = "it does not support updates: use the primary server of the zone"
	}
	text := fmt.Sprintf("the server returned %s: %s", dns.RcodeToString[code], remedy)
	if code == dns.RcodeServerFailure { // not a refusal: also returned during startup
		return errors.New(text)
	}
	return permanentError{text}
}

// explainExchangeError explains why there was no valid response.
func (n *updater) explainExchangeError(err error, network string) error {
	network = strings.ToUpper(network)
	var netErr net.Error
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("no DNS server is listening (%s): start it or correct the address: %w", network, err)
	case errors.As(err, &netErr) && netErr.Timeout():
		return fmt.Errorf("no response over %s within %v: check that the server is running and that no firewall blocks it: %w", network,
			queryTimeout, err)
	case errors.Is(err, dns.ErrNoSig), errors.Is(err, dns.ErrSig), errors.Is(err, dns.ErrSecret):
		return fmt.Errorf("ignored a response that is not signed with the key %s: another host may be responding in place "+
			"of the server: %w",
			strings.TrimSuffix(n.tsigKey.name, "."), err)
	}
	return fmt.Errorf("no response over %s: %w", network, err)
}
