package lease

import (
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// FailsafeMemo is what a holder must know to request failsafe grants. The guard keeps it for the next agent. Without
// it, an agent that restarts while the DCS is unreachable could not request any, and its primary would be fenced (rules
// R11, R12).
//
// Safety: the guard has the memo before a renewal is sent that changes the list or lowers the ttl. So the memo covers
// every list and ttl that can be in effect, even through a request that outlives its sender. Its record may be outdated
// in other respects, which only makes voters refuse sooner.
type FailsafeMemo struct {
	Record        []byte           `json:"record"`
	Version       dcs.Version      `json:"version"`
	Pending       []pendingRenewal `json:"pending,omitempty"`
	MayRunPatroni []string         `json:"may_run_patroni,omitempty"`
}

// FailsafeMemo returns the memo of the open epoch. ok is false if this process could not request grants itself.
func (l *Lease) FailsafeMemo() (m FailsafeMemo, ok bool) {
	hasList := l.holdsRecord() && len(l.record.Members) > 0
	if !hasList || !l.knowsPendingRenewals() {
		return FailsafeMemo{}, false
	}
	return FailsafeMemo{l.recordItem.Value, l.recordItem.Version, l.pendingRenewals, l.mayRunPatroni}, true
}

// ResumeFromFailsafeMemo continues from the previous agent's memo. It must follow ResumeEpoch and precede Observe. A
// memo of an epoch that is not open is ignored.
func (l *Lease) ResumeFromFailsafeMemo(m FailsafeMemo, now time.Duration) {
	r, err := ParseRecord(m.Record)
	isOpenEpoch := l.epochOpen && r.Epoch == l.epoch
	if err != nil || !isOpenEpoch {
		return
	}
	l.observeRecord(dcs.Item{Key: KeyLease, Value: m.Record, Version: m.Version}, now)
	l.pendingRenewals = m.Pending
	l.mayRunPatroni = m.MayRunPatroni
	l.resumedFromMemo = true
}

// knowsPendingRenewals reports whether this process knows every renewal that may still take effect. One that an earlier
// process sent could change the failsafe list unnoticed. That is ruled out by the memo, or by this process's first
// renewal, after which the earlier ones fail their compare-and-swap.
func (l *Lease) knowsPendingRenewals() bool {
	return l.resumedFromMemo || l.HasWrittenRecord()
}
