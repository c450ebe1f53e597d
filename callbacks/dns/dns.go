package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/pgregent/pgregent/callbacks"
)

// Options configure the DNS name, its targets and the servers to update.
type Options struct {
	// Servers are the addresses (host or host:port) of the zone's primary server, or of secondaries that forward
	// updates to it. They are tried in order.
	Servers []string
	// Zone is the zone that contains Name, such as example.com.
	Zone string
	// Name is the name that clients connect to, such as db.example.com.
	Name string
	// Targets are what Name resolves to while this member is the primary: its IP addresses (A and AAAA records), or a
	// single host name (CNAME, or SRV if Port is set).
	Targets []string
	// Port, if not zero, selects an SRV record with this port.
	Port int
	// TTL is how long resolvers may cache the record, in whole seconds from 1 second to 24 hours. Zero means 5 seconds.
	TTL time.Duration
	// Key is the TSIG key, in the format of "nsupdate -y": name:secret or algorithm:name:secret. The secret is
	// base64-encoded, and the default algorithm is hmac-sha256. ReadKey reads a key from a file.
	Key string
	// TCP disables UDP, for networks that block it.
	TCP bool
}

const (
	defaultTTL      = 5 * time.Second
	recheckInterval = time.Minute            // how long a successful result is cached
	refusalBackoff  = 10 * time.Second       // how long a refusal is cached; servers may block clients that repeat refused requests
	retryBackoff    = 500 * time.Millisecond // short, so that a recovered server is noticed quickly
	queryTimeout    = time.Second            // for one request to one server
	maxConflicts    = 3                      // lost races tolerated in one attempt
	claimLabel      = "_pgregent."           // prefix of the TXT record that holds the claim
)

// New returns a Callback that manages one DNS name. If o is invalid, the error names the field.
func New(o Options) (callbacks.Callback, error) {
	n, err := newUpdater(o)
	if err != nil {
		return nil, fmt.Errorf("dns: %w", err)
	}
	return n, nil
}

// newUpdater validates the options and builds the desired records.
func newUpdater(o Options) (*updater, error) {
	n := &updater{zone: dns.CanonicalName(o.Zone), name: dns.CanonicalName(o.Name), useTCP: o.TCP, now: time.Now}
	n.claimName = claimLabel + n.name
	if len(o.Servers) == 0 {
		return nil, errors.New("Servers is empty: specify the primary server of the zone")
	}
	for _, s := range o.Servers {
		address, err := withDefaultPort(s)
		if err != nil {
			return nil, err
		}
		n.servers = append(n.servers, address)
	}
	if _, ok := dns.IsDomainName(o.Zone); !ok || o.Zone == "" {
		return nil, fmt.Errorf("Zone %q is not a domain name: set it to the zone that contains Name, such as example.com", o.Zone)
	}
	if _, ok := dns.IsDomainName(n.claimName); !ok || o.Name == "" || !dns.IsSubDomain(n.zone, n.name) {
		return nil, fmt.Errorf("Name %q is not in the zone %s: set it to the fully qualified name that clients connect to", o.Name, o.Zone)
	}
	o.TTL = cmp.Or(o.TTL, defaultTTL)
	if o.TTL < time.Second || o.TTL > 24*time.Hour || o.TTL%time.Second != 0 {
		return nil, fmt.Errorf("invalid TTL %v: expected whole seconds from 1s to 24h", o.TTL)
	}
	n.ttl = uint32(o.TTL / time.Second)
	var err error
	if n.records, err = n.buildRecords(o); err != nil {
		return nil, err
	}
	n.tsigKey, err = parseKey(o.Key)
	return n, err
}

// withDefaultPort adds the default DNS port to an address that has none.
func withDefaultPort(s string) (string, error) {
	if _, err := netip.ParseAddr(s); err == nil || s != "" && !strings.Contains(s, ":") {
		return net.JoinHostPort(s, "53"), nil
	}
	if host, _, err := net.SplitHostPort(s); err != nil || host == "" {
		return "", fmt.Errorf("Servers has %q: expected host or host:port", s)
	}
	return s, nil
}

// buildRecords returns the records that the name should have while this member is the primary.
func (n *updater) buildRecords(o Options) ([]dns.RR, error) {
	head := func(kind uint16) dns.RR_Header {
		return dns.RR_Header{Name: n.name, Rrtype: kind, Class: dns.ClassINET, Ttl: n.ttl}
	}
	if o.Port < 0 || o.Port > 65535 {
		return nil, fmt.Errorf("invalid Port %d: expected 0 to 65535", o.Port)
	}
	var all []dns.RR
	for _, t := range o.Targets {
		a, err := netip.ParseAddr(t)
		host := dns.CanonicalName(t)
		_, isName := dns.IsDomainName(host)
		switch {
		case err == nil && o.Port != 0:
			return nil, fmt.Errorf("Targets has the address %s, but an SRV record requires a host name: "+
				"use this machine's host name, or omit Port", t)
		case err == nil && (a.IsLoopback() || a.IsUnspecified() || a.Zone() != ""):
			return nil, fmt.Errorf("Targets has %s, which other machines cannot reach: use an address that clients connect to", t)
		case err == nil && a.Unmap().Is4():
			all = append(all, &dns.A{Hdr: head(dns.TypeA), A: a.Unmap().AsSlice()})
		case err == nil:
			all = append(all, &dns.AAAA{Hdr: head(dns.TypeAAAA), AAAA: a.AsSlice()})
		case !isName || t == "" || strings.ContainsAny(t, " :/") || len(o.Targets) > 1:
			return nil, fmt.Errorf("Targets has %q: expected IP addresses of this machine, or a single host name", t)
		case dns.CountLabel(host) < 2:
			return nil, fmt.Errorf("Targets has %q, which is not fully qualified: add its domain, as in pg1.example.com, or use an IP address", t)
		case host == n.name:
			return nil, fmt.Errorf("Targets has %q, which is the same as Name: each member needs its own host name or address", t)
		case o.Port != 0:
			all = append(all, &dns.SRV{Hdr: head(dns.TypeSRV), Port: uint16(o.Port), Target: host})
		default:
			all = append(all, &dns.CNAME{Hdr: head(dns.TypeCNAME), Target: host})
		}
	}
	if len(all) == 0 {
		return nil, errors.New("Targets is empty: specify this machine's IP addresses or host name")
	}
	return all, nil
}

// updater implements the Callback. The runner does not call it concurrently.
type updater struct {
	servers               []string
	zone, name, claimName string
	records               []dns.RR
	ttl                   uint32
	tsigKey               tsigKey
	useTCP                bool
	now                   func() time.Time // clock for TSIG signatures

	lastEvent               callbacks.Event // the last event applied
	lastErr                 error           // its result
	cachedUntil             time.Time       // lastErr is reused until this time
	lastClaim               string          // the last claim written
	contestedOwnershipClaim contestedOwnershipClaim
}

// Apply implements callbacks.Callback.
func (n *updater) Apply(ctx context.Context, e callbacks.Event) error {
	event := e
	event.Until = time.Time{} // the only field that a renewal changes
	if event == n.lastEvent && time.Now().Before(n.cachedUntil) {
		return n.lastErr
	}
	n.lastEvent, n.cachedUntil = event, time.Time{}
	if !e.IsPrimary() || e.Epoch == 0 {
		return nil // see "After a demotion" in the package comment
	}
	var failed error
	refused := true
	for _, server := range n.servers {
		err := n.updateRecordsToThisMember(ctx, server, e)
		if err == nil {
			n.lastErr, n.cachedUntil = nil, time.Now().Add(recheckInterval)
			return nil
		}
		refused = refused && errors.As(err, new(permanentError))
		err = fmt.Errorf("%s: %w", server, err)
		if failed != nil {
			err = fmt.Errorf("%w; %w", failed, err)
		}
		if failed = err; ctx.Err() != nil {
			break
		}
	}
	if refused {
		n.lastErr, n.cachedUntil = failed, time.Now().Add(refusalBackoff)
	}
	return failed
}

// Options implements callbacks.Callback.
func (n *updater) Options() callbacks.Options {
	return callbacks.Options{Name: "dns", ReapplyOnRenewal: true, MaxBackoff: retryBackoff, CheckRoute: n.checkRoute}
}

// updateRecordsToThisMember points the name at this member through one server, and verifies the result.
func (n *updater) updateRecordsToThisMember(ctx context.Context, server string, e callbacks.Event) error {
	justWritten := false
	for range maxConflicts {
		found, err := n.readOwnershipClaim(ctx, server)
		if err != nil {
			return err
		}
		own, err := n.chooseOwnershipClaim(found, e)
		if err != nil {
			return err
		}
		if found == own && n.lastClaim == own {
			check := n.newUpdate(own)
			check.Used(n.copyDesiredRecords())
			upToDate, err := n.sendUpdate(ctx, server, check)
			switch {
			case upToDate || err != nil:
				return err
			case justWritten:
				return fmt.Errorf("the server accepted the update, but %s does not have the record: delete the conflicting records at that name", n.name)
			}
		}
		update := n.newUpdate(found)
		n.addRecordReplacements(update, own)
		if justWritten, err = n.sendUpdate(ctx, server, update); err != nil {
			return err
		}
		if justWritten {
			n.lastClaim = own
		}
	}
	return fmt.Errorf("%s keeps being changed by another client, or this server lags behind the primary server of the zone", n.claimName)
}
