package dns

import (
	"fmt"
	"net/url"
	"time"

	"github.com/miekg/dns"

	"github.com/pgregent/pgregent/callbacks"
)

// renewalsBeforeTakeover is the number of lease renewals or failsafe grants that must be observed after reading a claim
// to be sure that one of them began after the read. The first may have been in flight at the time, and the second may
// have begun before the first was reported.
const renewalsBeforeTakeover = 3

// contestedOwnershipClaim tracks a claim whose epoch is not older than ours. It belongs to a newer leader or predates
// an epoch reset.
type contestedOwnershipClaim struct {
	claim          string
	lastLeaseUntil time.Time
	renewalsSeen   int
}

// chooseOwnershipClaim returns the claim that the primary described by e should write, given the current claim found.
// It returns found if that already belongs to this member.
func (n *updater) chooseOwnershipClaim(found string, e callbacks.Event) (string, error) {
	// Escaping removes spaces and all characters that a TXT record would quote.
	scope, member := url.QueryEscape(e.Scope), url.QueryEscape(e.Member)
	ownClaim := fmt.Sprintf("scope=%s epoch=%d member=%s since=%s", scope, e.Epoch, member,
		time.Now().UTC().Format(time.RFC3339Nano))
	if found == "" {
		return ownClaim, nil
	}
	var other struct {
		scope, member, since string
		epoch                uint64
	}
	if _, err := fmt.Sscanf(found, "scope=%s epoch=%d member=%s since=%s", &other.scope, &other.epoch, &other.member,
		&other.since); err != nil {
		return "", fmt.Errorf("TXT record %s was not written by pgregent: %q; delete it", n.claimName, found)
	}
	switch {
	case other.scope != scope:
		return "", fmt.Errorf("%s belongs to the cluster %s (TXT record %s): use a different name for this cluster, or delete the TXT record to transfer the name",
			n.name, other.scope, n.claimName)
	case other.epoch == e.Epoch && other.member == member:
		return found, nil
	case other.epoch < e.Epoch:
		return ownClaim, nil
	case found != n.contestedOwnershipClaim.claim:
		n.contestedOwnershipClaim = contestedOwnershipClaim{claim: found, lastLeaseUntil: e.Until}
	case e.Until != n.contestedOwnershipClaim.lastLeaseUntil:
		n.contestedOwnershipClaim.lastLeaseUntil = e.Until
		n.contestedOwnershipClaim.renewalsSeen++
	}
	if n.contestedOwnershipClaim.renewalsSeen >= renewalsBeforeTakeover {
		return ownClaim, nil
	}
	return "", fmt.Errorf("%s is claimed by %s with epoch %d (TXT record %s), but this member is the leader with epoch %d: "+
		"it takes over the name after a few lease renewals, or when that record is deleted",
		n.name, other.member, other.epoch, n.claimName, e.Epoch)
}

// ownershipClaimTXTRecord returns the TXT record for a claim.
func (n *updater) ownershipClaimTXTRecord(claim string) dns.RR {
	return &dns.TXT{Hdr: dns.RR_Header{Name: n.claimName, Rrtype: dns.TypeTXT, Class: dns.ClassINET, Ttl: n.ttl},
		Txt: []string{claim}}
}

// newUpdate returns an RFC 2136 update with the prerequisite that the claim still equals found.
func (n *updater) newUpdate(found string) *dns.Msg {
	m := new(dns.Msg).SetUpdate(n.zone)
	if found == "" {
		m.RRsetNotUsed([]dns.RR{n.ownershipClaimTXTRecord("")})
	} else {
		m.Used([]dns.RR{n.ownershipClaimTXTRecord(found)})
	}
	return m
}

// addRecordReplacements adds the updates that replace the claim and the name's records. A, AAAA and CNAME records are
// all deleted: a leftover would either remain or silently block the new record (RFC 2136, 3.4.2.2).
func (n *updater) addRecordReplacements(m *dns.Msg, claim string) {
	kinds := []uint16{dns.TypeA, dns.TypeAAAA, dns.TypeCNAME}
	if n.records[0].Header().Rrtype == dns.TypeSRV {
		kinds = []uint16{dns.TypeSRV}
	}
	m.RemoveRRset([]dns.RR{n.ownershipClaimTXTRecord("")})
	for _, kind := range kinds {
		m.RemoveRRset([]dns.RR{&dns.ANY{Hdr: dns.RR_Header{Name: n.name, Rrtype: kind}}})
	}
	m.Insert([]dns.RR{n.ownershipClaimTXTRecord(claim)})
	m.Insert(n.copyDesiredRecords())
}

// copyDesiredRecords returns a copy of the desired records, because dns.Msg modifies the records passed to it.
func (n *updater) copyDesiredRecords() []dns.RR {
	all := make([]dns.RR, 0, len(n.records))
	for _, r := range n.records {
		all = append(all, dns.Copy(r))
	}
	return all
}
