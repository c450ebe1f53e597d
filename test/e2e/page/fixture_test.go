package page

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/diagnose/overview"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Member names of the fixtures.
const (
	fra1 = "pg-fra-1"
	fra2 = "pg-fra-2"
	ams1 = "pg-ams-1.database.internal.example.com"
)

const day = 24 * time.Hour

// now is the time of all fixtures. The page uses the member's clock, so the tests do not depend on today's date.
var now = time.Date(2026, time.June, 15, 12, 0, 0, 0, time.UTC)

func noLoss(why string) incident.Loss { return incident.Loss{Certain: true, Text: "none: " + why} }

// outage completes o with a start time, a duration, and notes keyed by their offset from the start.
func outage(o incident.Outage, began time.Time, took time.Duration, notes map[time.Duration]incident.Decision) incident.Outage {
	o.Began, o.Ended = began.Truncate(time.Millisecond), began.Truncate(time.Millisecond).Add(took)
	for at, n := range notes {
		n.At = o.Began.Add(at)
		o.Decisions = append(o.Decisions, n)
	}
	slices.SortFunc(o.Decisions, func(a, b incident.Decision) int { return a.At.Compare(b.At) })
	return o
}

func switchover(from, to string, at time.Time) incident.Outage {
	return outage(incident.Outage{Kind: incident.KindSwitchover, From: from, To: to,
		Cause: "an operator requested a switchover to " + to, Why: "named in the switchover request",
		Loss:  noLoss(to + " had all WAL before it was promoted"),
		After: from + " rejoined as a replica of " + to + " after 0.9 s",
	}, at, 281*time.Millisecond, map[time.Duration]incident.Decision{
		-700 * time.Millisecond: {Member: from, Reason: "switchover", Detail: "handing over to " + to},
		102 * time.Millisecond:  {Member: from, Reason: "releasing", Detail: "PostgreSQL is stopped; releasing the lease to " + to},
	})
}

func restart(at time.Time) incident.Outage {
	return outage(incident.Outage{Kind: incident.KindRestart, From: fra2, To: fra2,
		Cause:  "PostgreSQL crashed: server process (PID 48213) was terminated by signal 9: Killed",
		Why:    "it still held the lease, and a restart was faster than a failover",
		Loss:   noLoss("the same server recovered"),
		Advice: "check the kernel log for the out-of-memory killer",
	}, at, 2140*time.Millisecond, map[time.Duration]incident.Decision{
		40 * time.Millisecond: {Member: fra2, Reason: "restarting", Detail: "PostgreSQL is down; restarting it"},
	})
}

func failover(at time.Time) incident.Outage {
	return outage(incident.Outage{Kind: incident.KindFailover, From: fra2, To: ams1,
		Cause: "the host of " + fra2 + " became unreachable",
		Why:   ams1 + " was the only eligible replica; " + fra1 + " was being reinitialized",
		After: fra2 + " returned after 18 min, was rewound and rejoined as a replica",
		Loss: incident.Loss{Certain: true, Bytes: 81_920,
			Text: "80 kB of WAL, preserved on " + fra2 + " in data.pgregent/lost"},
		Commits: "waited up to 0.2 s longer for a synchronous standby of " + ams1,
		Caveat:  "there are no events of " + fra2 + " for this time",
		Advice:  "set synchronous_mode to quorum to prevent data loss in a failover",
	}, at, 6412*time.Millisecond, map[time.Duration]incident.Decision{
		1100 * time.Millisecond: {Member: ams1, Reason: "wait-lease", Detail: `waiting for the lease of pg-fra-2 to expire`},
		1300 * time.Millisecond: {Member: fra1, Reason: "not-eligible", Detail: "clone in progress: 62%"},
		5310 * time.Millisecond: {Member: ams1, Reason: "acquiring", Detail: "acquiring the lease as the only candidate"},
		5420 * time.Millisecond: {Member: ams1, Reason: "promoting", Detail: "lease acquired; promoting PostgreSQL"},
	})
}

func member(name, host, role string, lag int64) overview.MemberOverview {
	return overview.MemberOverview{Name: name, Host: host, Page: "http://" + host + "/ui",
		Role: role, State: "running", Upstream: fra1, Timeline: 9,
		LSN: wal.LSN(0x2B5D0148E0 - lag), Lag: &lag, Reachable: true, Version: "0.2.0", Bounded: true, Eligible: true,
		Fence: "a primary stops by its lease deadline, even if the agent fails", Detail: "following " + fra1,
		IfLost: fra1 + " remains the leader, and writes are not interrupted"}
}

// healthy returns a writable three-member cluster whose history has a switchover, a restart in place, a failover with
// data loss, and another switchover.
func healthy() overview.Overview {
	o := overview.Overview{Scope: "orders", At: now, By: fra2, Leader: fra1, AcceptsWrites: true, Healthy: true,
		Summary:          fra1 + " is the leader and accepts writes; 2 of 2 replicas can be promoted",
		Commits:          "each commit survives the loss of any 1 of 3 members (quorum: acknowledged by 1 of " + fra2 + ", " + ams1 + ")",
		FailoverForecast: fra2 + " would be promoted",
		Archive:          "nothing is pending before 2B/5C000000, and no gap is known; its contents were not checked",
		Failsafe:         "on: during a DCS outage, the leader needs 2 grants from " + fra1 + ", " + fra2 + ", " + ams1,
		Members: []overview.MemberOverview{member(fra1, "10.0.1.11:5432", "leader", 0),
			member(fra2, "10.0.1.12:5432", "quorum standby", 0),
			member(ams1, "10.8.0.7:5432", "quorum standby", 1_198_304)},
		Outages: []incident.Outage{switchover(ams1, fra1, now.Add(-50*time.Hour)), failover(now.Add(-3 * day)),
			restart(now.Add(-12 * day)), switchover(fra1, fra2, now.Add(-33*day))},
	}
	m := o.Members
	m[0].Lag, m[0].Upstream, m[0].Eligible, m[0].LeaseLeft = nil, "", false, 28.4
	m[0].Detail = "holds the lease and accepts writes"
	m[0].IfLost = fra2 + " is promoted, and no acknowledged commit is lost"
	m[1].Next = "would be promoted if the leader failed now"
	m[2].Next = "eligible, but " + fra2 + " has more WAL"
	until := time.Time{}
	for i, x := range o.Outages {
		o.Leaderships = append(o.Leaderships, incident.Leadership{Member: x.To, Epoch: uint64(9 - i), From: x.Ended,
			Until: until, PresumedEnd: i == 2})
		until = x.Began
	}
	o.Leaderships = append(o.Leaderships, incident.Leadership{Member: fra1, Epoch: 5, From: now.Add(-41 * day),
		Until: until})
	o.Since = o.Leaderships[0].From
	return o
}

// down returns the healthy cluster after its leader's disk filled up, with no eligible candidate.
func down() overview.Overview {
	const full = "the WAL file system (/srv/pg/wal) is full: 3 MB available; free some space"
	o, began := healthy(), now.Add(-4*time.Minute-12*time.Second)
	o.Leader, o.Since, o.AcceptsWrites, o.Healthy = "", time.Time{}, false, false
	o.Summary, o.Commits = "The cluster has no leader and accepts no writes", "none, because there is no leader"
	o.FailoverForecast = "no member can be promoted: the disk of " + fra2 + " is full"
	o.Leaderships[0].Until, o.Leaderships[0].PresumedEnd = began, true
	lost := outage(incident.Outage{Kind: incident.KindVacancy, From: fra1,
		Cause:  "PostgreSQL on " + fra1 + ` exited: could not write to file "pg_wal/xlogtemp.4711": No space left on device`,
		Loss:   incident.Loss{Text: "unknown until " + fra1 + " returns"},
		Advice: "free disk space on " + fra1 + " or " + fra2,
	}, began, 0, map[time.Duration]incident.Decision{
		120 * time.Millisecond: {Member: fra1, Reason: "ineligible-leader", Detail: "the WAL file system is full"},
		8 * time.Second:        {Member: fra2, Reason: "not-eligible", Detail: "the WAL file system is full"},
	})
	lost.Ended = time.Time{}
	o.Outages = slices.Insert(o.Outages, 0, lost)
	for i := range o.Members {
		m := &o.Members[i]
		m.Role, m.LeaseLeft, m.Lag, m.Eligible, m.Problems = "replica", 0, nil, false, []string{full}
		m.Upstream, m.IfLost = "", o.FailoverForecast
		m.Next = "ineligible: the WAL file system is full"
	}
	gone := &o.Members[2]
	gone.Reachable, gone.Version, gone.Detail, gone.Problems = false, "", "", nil
	gone.State, gone.LastContact = "unreachable", now.Add(-3*time.Minute)
	gone.Fence = `unreachable: Get "https://10.8.0.7:8008/patroni": dial tcp 10.8.0.7:8008: i/o timeout`
	gone.Next = "ineligible: unreachable"
	o.MissingEvents = []string{ams1}
	o.Incidents = []incident.Incident{{Kind: incident.KindEventsMissing, Members: []string{fra2}, Until: now.Add(-time.Hour),
		Text: "the event log of " + fra2 + " is missing"}}
	return o
}

// isolated returns the healthy cluster as seen by a member that reaches neither the leader nor the DCS.
func isolated() overview.Overview {
	o, lastSeen := healthy(), now.Add(-47*time.Second)
	o.MissingEvents = []string{ams1, fra1}
	o.Leader, o.Since, o.AcceptsWrites, o.Healthy = "", time.Time{}, false, false
	o.Summary = fra2 + " can reach neither the last leader, " + fra1 + ", nor the DCS"
	o.Commits = "none, because there is no known leader"
	o.FailoverForecast = "failover is impossible while the DCS is unreachable"
	for i := range o.Members {
		o.Members[i].Upstream = ""
	}
	for _, i := range []int{0, 2} {
		m := &o.Members[i]
		m.Reachable, m.State, m.LastContact, m.Eligible, m.Lag = false, "unreachable", lastSeen, false, nil
	}
	return o
}

// empty returns a two-member cluster without history.
func empty() overview.Overview {
	o := healthy()
	o.Members, o.Leaderships, o.Outages, o.Since = o.Members[:2], nil, nil, now.Add(-90*time.Second)
	return o
}

// year returns a nine-member cluster with cascading replication and n outages in one year.
func year(n int) overview.Overview {
	o := healthy()
	for i := range 6 {
		o.Members = append(o.Members, member(fmt.Sprintf("pg-more-%d", i+1), "10.0.2.1:5432", "replica", int64(i)<<18))
	}
	o.Members[7].Upstream, o.Members[8].Upstream = ams1, ams1
	r := rand.New(rand.NewPCG(1, 2))
	samples := slices.Clone(o.Outages)
	o.Outages, o.Leaderships = nil, nil
	at, leader, until := now.Add(-time.Hour), fra1, time.Time{}
	for range n {
		x := samples[r.IntN(len(samples))]
		shift := at.Sub(x.Ended)
		x.Began, x.Ended, x.To, x.Decisions = x.Began.Add(shift), at, leader, slices.Clone(x.Decisions)
		if x.From = o.Members[r.IntN(len(o.Members))].Name; x.Kind == incident.KindRestart {
			x.From = x.To
		}
		for i := range x.Decisions {
			x.Decisions[i].At = x.Decisions[i].At.Add(shift)
		}
		o.Outages = append(o.Outages, x)
		o.Leaderships = append(o.Leaderships, incident.Leadership{Member: leader, From: at, Until: until})
		leader, until = x.From, x.Began
		at = at.Add(-time.Duration(r.ExpFloat64()*float64(364*day)/float64(n)) - 10*time.Second)
	}
	o.Since = o.Leaderships[0].From
	return o
}
