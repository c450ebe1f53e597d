package page

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Member names of the fixtures.
const (
	fra1 = "pg-fra-1"
	fra2 = "pg-fra-2"
	ams1 = "pg-ams-1.database.internal.example.com"
)

const day = 24 * time.Hour

func nothing(why string) events.Loss { return events.Loss{Certain: true, Text: "nothing: " + why} }

func phases(of ...any) (out []events.Phase) {
	for i := 0; i < len(of); i += 2 {
		out = append(out, events.Phase{Name: of[i].(string), Took: lease.Seconds(of[i+1].(float64) * 1e9)})
	}
	return out
}

// outage completes o with a start time, a duration, and notes keyed by their offset from the start.
func outage(o events.Outage, began time.Time, took time.Duration, notes map[time.Duration]events.Decision) events.Outage {
	o.Began, o.Ended = began.Truncate(time.Millisecond), began.Truncate(time.Millisecond).Add(took)
	for at, n := range notes {
		n.At = o.Began.Add(at)
		o.Notes = append(o.Notes, n)
	}
	slices.SortFunc(o.Notes, func(a, b events.Decision) int { return a.At.Compare(b.At) })
	return o
}

func switchover(from, to string, at time.Time) events.Outage {
	return outage(events.Outage{Kind: events.KindSwitchover, From: from, To: to,
		Phases: phases("stop", 0.102, "promote", 0.179),
		Cause:  "an operator asked for a switchover to " + to, Why: "the request named it",
		Loss:  nothing(to + " had all WAL before it was promoted"),
		After: from + " followed " + to + " 0.9 s later, with its data",
	}, at, 281*time.Millisecond, map[time.Duration]events.Decision{
		-700 * time.Millisecond: {Member: from, Reason: "switchover", Detail: "handing over to " + to},
		102 * time.Millisecond:  {Member: from, Reason: "releasing", Detail: "PostgreSQL is stopped; the lease goes to " + to},
	})
}

func restart(at time.Time) events.Outage {
	return outage(events.Outage{Kind: events.KindRestart, From: fra2, To: fra2,
		Cause:  "PostgreSQL ended by itself: server process (PID 48213) was terminated by signal 9: Killed",
		Why:    "it still held the lease, and starting it again was faster than a failover",
		Loss:   nothing("the same data directory went on"),
		Advice: "look for what killed the process: the kernel's log names a lack of memory as a rule",
		Phases: phases("notice", 0.04, "start", 1.62, "recover", 0.48),
	}, at, 2140*time.Millisecond, map[time.Duration]events.Decision{
		40 * time.Millisecond: {Member: fra2, Reason: "restarting", Detail: "PostgreSQL is down; it is started again in place"},
	})
}

func failover(at time.Time) events.Outage {
	return outage(events.Outage{Kind: events.KindFailover, From: fra2, To: ams1, AtMost: true,
		Cause: "the machine of " + fra2 + " answered nobody any more: neither its agent nor its PostgreSQL",
		Why:   ams1 + " was the only one that could lead: " + fra1 + " was being copied anew",
		After: fra2 + " came back after 18 min, was rewound to the new leader's history, and follows since then",
		Loss: events.Loss{Certain: true, Bytes: 81_920,
			Text: "80 kB of WAL that only " + fra2 + " had; they are kept there in data.pgregent/lost"},
		Advice: "have commits wait for a standby (synchronous_mode: quorum), so that none is lost with a machine",
		Spent:  "1.4 s until its standbys agreed that it is lost, 3.9 s until its lease had run out, 1.1 s promoting PostgreSQL",
		Phases: phases("revoking", 1.41, "wait-lease", 3.9, "taking", 0.112, "promote", 0.99),
	}, at, 6412*time.Millisecond, map[time.Duration]events.Decision{
		1100 * time.Millisecond: {Member: ams1, Reason: "wait-lease", Detail: `held by "pg-fra-2", unchanged for 1.1s`},
		1300 * time.Millisecond: {Member: fra1, Reason: "not-eligible", Detail: "its data is being copied: 62 % done"},
		5310 * time.Millisecond: {Member: ams1, Reason: "taking", Detail: "this node is the best of 1 candidates that " +
			`answer, at 7@2A/91003F0; held by "pg-fra-2", unchanged for 5.3s; votes of pg-fra-1`},
		5420 * time.Millisecond: {Member: ams1, Reason: "promoting", Detail: "the lease is this node's"},
	})
}

func member(name, host, role string, lag int64) rest.MemberOverview {
	return rest.MemberOverview{Name: name, Host: host, Page: "http://" + host + "/ui",
		Role: role, State: "streaming", Timeline: 9,
		LSN: wal.LSN(0x2B5D0148E0 - lag), Lag: &lag, Reachable: true, Version: "0.2.0", Bounded: true, Eligible: true,
		Fence: "a primary ends by its deadline, whatever happens to the agent", Detail: "follows " + fra1,
		IfLost: fra1 + " goes on leading, and nobody who writes notices"}
}

// healthy returns a writable three-member cluster whose history has a switchover, a restart in place, a failover with
// data loss, and another switchover.
func healthy(now time.Time) rest.Overview {
	o := rest.Overview{Scope: "orders", At: now, By: fra2, Leader: fra1, AcceptsWrites: true, Healthy: true,
		Summary: fra1 + " leads and takes writes, and 2 of 2 others could take over",
		Commits: "each survives the loss of any 1 of 3 members (quorum: acknowledged by 1 of " + fra2 + ", " + ams1 + ")",
		LostLeader: "replaced by " + fra2 + " after about 1.5s: its synchronous standbys need not wait for " +
			"its lease",
		Archive: "has all WAL files before 2B/5C000000; the last change of the leader left no gap",
		Failsafe: "on: without the store the leader goes on with 2 promises of " + fra1 + ", " + fra2 + ", " + ams1 +
			"; a failover without the leader's release needs 2 votes of them",
		Members: []rest.MemberOverview{member(fra1, "10.0.1.11:5432", "leader", 0),
			member(fra2, "10.0.1.12:5432", "quorum standby", 0),
			member(ams1, "10.8.0.7:5432", "quorum standby", 1_198_304)},
		Outages: []events.Outage{switchover(ams1, fra1, now.Add(-50*time.Hour)), failover(now.Add(-3 * day)),
			restart(now.Add(-12 * day)), switchover(fra1, fra2, now.Add(-33*day))},
	}
	m := o.Members
	m[0].Lag, m[0].State, m[0].Eligible, m[0].LeaseLeft = nil, "running", false, 28.4
	m[0].Detail = "holds the lease and takes writes"
	m[0].IfLost = fra2 + " takes over after 1.5s at most, and no acknowledged commit is lost"
	m[1].Next = "would lead if the leader were lost now"
	m[2].Next = "could lead, but " + fra2 + " goes first: it has more WAL"
	until := time.Time{}
	for i, x := range o.Outages {
		o.Leaderships = append(o.Leaderships, events.Leadership{Member: x.To, Epoch: uint64(9 - i), From: x.Ended,
			Until: until, Presumed: i == 2})
		until = x.Began
	}
	o.Leaderships = append(o.Leaderships, events.Leadership{Member: fra1, Epoch: 5, From: now.Add(-41 * day),
		Until: until})
	o.Since = o.Leaderships[0].From
	return o
}

// down returns the healthy cluster after its leader's disk filled up, with no eligible candidate.
func down(now time.Time) rest.Overview {
	const full = "the disk of the WAL (/srv/pg/wal, /dev/nvme1n1) is full: 3 MB left; make room, and it goes on by itself"
	o, began := healthy(now), now.Add(-4*time.Minute-12*time.Second)
	o.Leader, o.Since, o.AcceptsWrites, o.Healthy = "", time.Time{}, false, false
	o.Summary, o.Commits = "Nobody leads, and nobody takes writes", "none are made, because nobody leads"
	o.LostLeader = "nobody leads, and nobody takes over: " + fra2 + " is the best candidate and its disk is full"
	o.Leaderships[0].Until, o.Leaderships[0].Presumed = began, true
	lost := outage(events.Outage{Kind: events.KindVacancy, From: fra1, Phases: phases("wait-lease", 8.2),
		Cause:  "PostgreSQL on " + fra1 + ` ended: could not write to file "pg_wal/xlogtemp.4711": No space left on device`,
		Loss:   events.Loss{Text: "not known before " + fra1 + " is back, or given up"},
		Advice: "make room on " + fra1 + " or " + fra2 + "; both go on by themselves within half a minute",
	}, began, 0, map[time.Duration]events.Decision{
		120 * time.Millisecond: {Member: fra1, Reason: "unfit", Detail: "the disk of the WAL is full: 3 MB left"},
		8 * time.Second:        {Member: fra2, Reason: "not-eligible", Detail: "the disk of the WAL is full, too"},
	})
	lost.Ended = time.Time{}
	o.Outages = slices.Insert(o.Outages, 0, lost)
	for i := range o.Members {
		m := &o.Members[i]
		m.Role, m.LeaseLeft, m.Lag, m.Eligible, m.Problems = "replica", 0, nil, false, []string{full}
		m.IfLost = o.LostLeader + "; what would help: room on its disk"
		m.Next = "cannot lead now: the disk of the WAL is full; make room"
	}
	gone := &o.Members[2]
	gone.Reachable, gone.Version, gone.Detail, gone.Problems = false, "", "", nil
	gone.State, gone.LastContact = "does not answer", now.Add(-3*time.Minute)
	gone.Fence = `does not answer: Get "https://10.8.0.7:8008/patroni": dial tcp 10.8.0.7:8008: i/o timeout`
	gone.Next = "cannot lead: it does not answer"
	o.MissingEvents = []string{ams1}
	o.Remarks = []events.Remark{{Kind: events.RemarkLost, Members: []string{fra2}, Until: now.Add(-time.Hour),
		Text: "the records of " + fra2 + " are lost"}}
	return o
}

// isolated returns the healthy cluster as seen by a member that reaches neither the leader nor the DCS.
func isolated(now time.Time) rest.Overview {
	o, heard := healthy(now), now.Add(-47*time.Second)
	u := events.UnreachableLeader{By: fra2, Leader: fra1, Heard: heard, Store: now.Add(-3 * time.Minute),
		Lease: heard.Add(time.Minute), Mute: []string{ams1}}
	o.Leaderships, o.Outages = u.Presume(o.Leaderships, o.Outages, now)
	o.Leader, o.Since, o.AcceptsWrites, o.Healthy = "", time.Time{}, false, false
	o.Summary = "Nobody takes writes as far as " + fra2 + " knows, since about " + heard.Format("15:04:05 MST") +
		": neither " + fra1 + ", which led, nor the store answers it"
	o.Commits = "none are made, because nobody leads as far as " + fra2 + " knows"
	o.LostLeader = "nobody leads as far as " + fra2 + " knows, and nobody can take over before the store answers again"
	for _, i := range []int{0, 2} {
		m := &o.Members[i]
		m.Reachable, m.State, m.LastContact, m.Eligible, m.Lag = false, "does not answer", heard, false, nil
	}
	return o
}

// empty returns a two-member cluster without history.
func empty(now time.Time) rest.Overview {
	o := healthy(now)
	o.Members, o.Leaderships, o.Outages, o.Since = o.Members[:2], nil, nil, now.Add(-90*time.Second)
	return o
}

// year returns a nine-member cluster with n outages in one year.
func year(now time.Time, n int) rest.Overview {
	o := healthy(now)
	for i := range 6 {
		o.Members = append(o.Members, member(fmt.Sprintf("pg-more-%d", i+1), "10.0.2.1:5432", "replica", int64(i)<<18))
	}
	r := rand.New(rand.NewPCG(1, 2))
	samples := slices.Clone(o.Outages)
	o.Outages, o.Leaderships = nil, nil
	at, leader, until := now.Add(-time.Hour), fra1, time.Time{}
	for range n {
		x := samples[r.IntN(len(samples))]
		shift := at.Sub(x.Ended)
		x.Began, x.Ended, x.To, x.Notes = x.Began.Add(shift), at, leader, slices.Clone(x.Notes)
		if x.From = o.Members[r.IntN(len(o.Members))].Name; x.Kind == events.KindRestart {
			x.From = x.To
		}
		for i := range x.Notes {
			x.Notes[i].At = x.Notes[i].At.Add(shift)
		}
		o.Outages = append(o.Outages, x)
		o.Leaderships = append(o.Leaderships, events.Leadership{Member: leader, From: at, Until: until})
		leader, until = x.From, x.Began
		at = at.Add(-time.Duration(r.ExpFloat64()*float64(364*day)/float64(n)) - 10*time.Second)
	}
	o.Since = o.Leaderships[0].From
	return o
}
