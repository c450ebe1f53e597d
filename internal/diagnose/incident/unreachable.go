package incident

import (
	"fmt"
	"strings"
	"time"
)

// UnreachableLeader is what a member knows when it can reach neither the leader nor the DCS. No event describes such an outage
// while it lasts.
type UnreachableLeader struct {
	By       string    // the reporting member
	Leader   string    // the last leader seen in the DCS
	LastSeen time.Time // the last sign of Leader seen by By or by a member that By can reach
	Store    time.Time // when By last reached the DCS
	// Lease is when the lease of Leader expires unless it was renewed after LastSeen. It is zero if nothing would stop
	// Leader.
	Lease       time.Time
	Unreachable []string // the other members that By cannot reach
}

// AddPresumedOutage adds the presumed outage to a report, unless the report already has an ongoing one. It does not
// modify its arguments.
func (u UnreachableLeader) AddPresumedOutage(leaderships []Leadership, outages []Outage, now time.Time) ([]Leadership, []Outage) {
	if len(outages) > 0 && outages[0].Ended.IsZero() {
		return leaderships, outages
	}
	if len(leaderships) > 0 && leaderships[0].Member == u.Leader && leaderships[0].Until.IsZero() {
		last := leaderships[0]
		last.Until, last.PresumedEnd = u.LastSeen, true
		leaderships = append([]Leadership{last}, leaderships[1:]...)
	}
	o := Outage{Kind: KindVacancy, Began: u.LastSeen, AtMost: true, By: u.By, From: u.Leader, Caveat: u.describePossibleWriters(now),
		Cause: fmt.Sprintf("unknown; %s is unreachable from %s and was last seen at %s; %s has not reached the DCS since %s",
			u.Leader, u.By, formatDateTime(u.LastSeen), u.By, formatDateTime(u.Store)),
		Loss: Loss{Text: "unknown; " + u.By + " knows of no new leader"}}
	return leaderships, append([]Outage{o}, outages...)
}

// describePossibleWriters describes which members may still accept writes. It returns "" if none can.
func (u UnreachableLeader) describePossibleWriters(now time.Time) string {
	var possibilities []string
	switch {
	case u.Lease.IsZero():
		possibilities = append(possibilities, u.Leader+" may still accept writes if it is only partitioned, because nothing fences it")
	case now.Before(u.Lease):
		possibilities = append(possibilities, fmt.Sprintf("%s may still accept writes if it is only partitioned, until its lease expires at %s",
			u.Leader,
			formatTimeOfDay(u.Lease)))
	}
	if len(u.Unreachable) > 0 {
		possibilities = append(possibilities, fmt.Sprintf("%s itself may be partitioned; check %s", u.By, strings.Join(u.Unreachable, ", ")))
	}
	return strings.Join(possibilities, "; ")
}
