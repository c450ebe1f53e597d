package lease

import (
	"slices"
	"time"
)

// MaxTTL is the longest ttl of a lease, and the only place that says so: the configuration, the lease record, promises
// and the guard keep to it. Nobody waits longer for a holder that is lost.
//
// Safety: a guard takes no term of a longer ttl, so no deadline ever came of one. A record that says more, written by
// hand or by a program that did not know better, is waited out as if it said MaxTTL.
const MaxTTL = time.Hour

// knownTTL is a ttl that a holder may have a deadline by.
type knownTTL struct {
	ttl  time.Duration
	gone time.Duration // since when reads show it neither in the record nor in the configuration; notGone: they do
}

const notGone = -1

// knownTTLs are the ttls that rule R4d waits for when there is no record: the longest one that a holder may still serve
// by.
//
// Safety: a ttl is forgotten when reads have not shown it for three times its length. Until the first such read it may
// have been in force, however long ago it was seen, so the time counts from there. A holder that renews by it after
// that has read the configuration before, and sends the renewal before the deadline that it had, within ttl of that
// read; the deadline of that renewal is within another ttl; the third covers the clocks' rates (Rho). The absence of
// the record is such a read, too: what was in force until then is waited for in full.
type knownTTLs struct {
	all        []knownTTL
	configured time.Duration // by the configuration as last read
}

func (k *knownTTLs) know(ttl time.Duration) {
	ttl = min(ttl, MaxTTL)
	i := slices.IndexFunc(k.all, func(o knownTTL) bool { return o.ttl == ttl })
	switch {
	case ttl <= 0:
	case i < 0:
		k.all = append(k.all, knownTTL{ttl, notGone})
	default:
		k.all[i].gone = notGone
	}
}

// read notes what a read has shown: the record's ttl, 0 when it is absent or unreadable.
func (k *knownTTLs) read(record, now time.Duration) {
	k.know(record)
	k.know(k.configured)
	for i := range k.all {
		if o := &k.all[i]; o.gone == notGone && o.ttl != record && o.ttl != min(k.configured, MaxTTL) {
			o.gone = now
		}
	}
	k.all = slices.DeleteFunc(k.all, func(o knownTTL) bool { return o.gone != notGone && now-o.gone > 3*o.ttl })
}

// longest is 0 when none is known.
func (k *knownTTLs) longest() (ttl time.Duration) {
	for _, o := range k.all {
		ttl = max(ttl, o.ttl)
	}
	return ttl
}

func (k *knownTTLs) add(o knownTTLs) {
	for _, t := range o.all {
		if i := slices.IndexFunc(k.all, func(mine knownTTL) bool { return mine.ttl == t.ttl }); i < 0 {
			k.all = append(k.all, t)
		}
	}
}
