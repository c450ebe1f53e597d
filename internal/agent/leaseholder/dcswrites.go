package leaseholder

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/problem"
)

// dcsWrites tracks whether the DCS accepts this member's writes. It is used for status only, never for decisions.
//
// The three kinds of requests are tracked separately because one can succeed while another keeps failing: a full etcd
// still renews sessions, and permissions can differ by key.
type dcsWrites struct {
	session writeFailure // opening or renewing the session
	lease   writeFailure // transactions that write the lease
	other   writeFailure // all other transactions

	lastCommit time.Duration // when a transaction last succeeded; 0: never
}

// writeFailure is a series of consecutive failures.
type writeFailure struct {
	count   int
	since   time.Duration
	cause   string // empty until the series is worth reporting
	refused bool   // cause is a rejection by the DCS, not a timeout
}

// record adds the result of a request to the series.
func (f *writeFailure) record(err error, now time.Duration) {
	switch {
	case err == nil:
		*f = writeFailure{}
		return
	case errors.Is(err, dcs.ErrConflict), errors.Is(err, dcs.ErrSessionLost), errors.Is(err, context.Canceled):
		return
	}
	if f.count == 0 {
		f.since = now
	}
	f.count++
	// A single timeout is normal during an election in the DCS. Repeated timeouts count, because some backends retry a
	// permission error until the deadline.
	refused := !errors.Is(err, dcs.ErrUnknown) && !errors.Is(err, context.DeadlineExceeded)
	firstRefusal := refused && !f.refused
	repeatedTimeout := f.cause == "" && f.count > 1
	if firstRefusal || repeatedTimeout {
		// The text is kept for the whole series, so that the problem is logged once.
		f.cause = strings.ReplaceAll(err.Error(), "\n", "; ")
		f.refused = refused
	}
}

// committed records the result of a transaction.
func (w *dcsWrites) committed(txn dcs.Txn, err error, now time.Duration) {
	if err == nil {
		w.lastCommit = now
		w.other = writeFailure{}
	}
	if slices.ContainsFunc(txn.Then, func(op dcs.Op) bool { return op.Key == lease.KeyLease }) {
		w.lease.record(err, now)
	} else {
		w.other.record(err, now)
	}
}

// failure returns the oldest series that is worth reporting; its cause is empty if there is none.
func (w *dcsWrites) failure() (oldest writeFailure) {
	for _, f := range [...]writeFailure{w.session, w.lease, w.other} {
		if f.cause != "" && (oldest.cause == "" || f.since < oldest.since) {
			oldest = f
		}
	}
	return oldest
}

// ReportWrites sets or clears the problem. The problem is part of the member key, so that the key is written in every
// HA cycle while it lasts, and the first write that succeeds clears it.
func (l *Holder) ReportWrites() {
	_, isLeader := l.Open()
	switch {
	case l.store.Err != nil: // reads fail too, which is reported as an outage
		l.writes = dcsWrites{lastCommit: l.writes.lastCommit}
	case !isLeader && l.store.LeaseAt > l.writes.lease.since: // another member has written the lease since
		l.writes.lease = writeFailure{}
	}
	text := ""
	if f := l.writes.failure(); f.cause != "" {
		text = "the DCS does not accept writes (" + f.cause + "), so this member cannot renew or acquire the lease, " +
			"and its role and position in the DCS are out of date"
	}
	l.problems.Set(problem.DCSWriteFailed, text, "check the DCS's free space, quorum and permissions")
}

// DescribeWrites fills in the fields of r that describe writes to the DCS.
func (l *Holder) DescribeWrites(r *api.Report) {
	if f := l.writes.failure(); f.cause != "" {
		r.DCSWriteError = f.cause
		r.WritesFailingSince = l.dateOf(f.since)
	}
	r.WroteAt = l.dateOf(l.writes.lastCommit)
}

// dateOf converts a time of the host's clock to wall-clock time. It maps 0 to the zero time.
func (l *Holder) dateOf(at time.Duration) time.Time {
	if at == 0 {
		return time.Time{}
	}
	return l.host.Date().Add(at - l.host.Now())
}
