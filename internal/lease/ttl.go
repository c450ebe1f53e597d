package lease

import (
	"slices"
	"time"
)

// MaxTTL is the maximum ttl of a lease, and so the longest wait for a failed holder. It applies to the configuration,
// the lease record, failsafe grants and the guard.
//
// Safety: the guard rejects a longer ttl, so no deadline is ever based on one. A record with a longer ttl, for example
// one written by hand, expires after MaxTTL.
const MaxTTL = time.Hour

// knownTTL is a ttl on which a holder's deadline may be based.
type knownTTL struct {
	ttl         time.Duration
	unusedSince time.Duration // since when neither the record nor the configuration has it, or stillUsed
}

const stillUsed = -1

// knownTTLs tracks the ttls under which a holder may still be serving. If there is no record, rule R4d waits for the
// longest of them.
//
// Safety: a ttl is dropped after reads have not shown it for three times its length. It may have been in effect until
// the first such read, so the time counts from there. A holder that renews with it later has read the configuration
// earlier, and sends the renewal before its previous deadline, which is within one ttl of that read. The new deadline
// is within a second ttl, and the third covers clock drift. A read that finds no record counts too, so the ttl in
// effect until then is waited for in full.
type knownTTLs struct {
	entries    []knownTTL
	configured time.Duration // from the configuration as last read
}

func (k *knownTTLs) markInUse(ttl time.Duration) {
	ttl = min(ttl, MaxTTL)
	i := slices.IndexFunc(k.entries, func(o knownTTL) bool { return o.ttl == ttl })
	switch {
	case ttl <= 0:
	case i < 0:
		k.entries = append(k.entries, knownTTL{ttl, stillUsed})
	default:
		k.entries[i].unusedSince = stillUsed
	}
}

// updateAfterRead records the result of a DCS read. record is the record's ttl, or 0 if the record is absent or
// unreadable.
func (k *knownTTLs) updateAfterRead(record, now time.Duration) {
	k.markInUse(record)
	k.markInUse(k.configured)
	for i := range k.entries {
		if o := &k.entries[i]; o.unusedSince == stillUsed && o.ttl != record && o.ttl != min(k.configured, MaxTTL) {
			o.unusedSince = now
		}
	}
	k.entries = slices.DeleteFunc(k.entries, func(o knownTTL) bool { return o.unusedSince != stillUsed && now-o.unusedSince > 3*o.ttl })
}

// longest returns the longest known ttl, or 0 if there is none.
func (k *knownTTLs) longest() (ttl time.Duration) {
	for _, o := range k.entries {
		ttl = max(ttl, o.ttl)
	}
	return ttl
}

func (k *knownTTLs) merge(o knownTTLs) {
	for _, t := range o.entries {
		if i := slices.IndexFunc(k.entries, func(known knownTTL) bool { return known.ttl == t.ttl }); i < 0 {
			k.entries = append(k.entries, t)
		}
	}
}
