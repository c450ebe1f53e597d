package agent

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/lease"
)

// storeBack is the remedy for its loss.
const storeBack = "the store comes back"

// alarmTime is after how long the standbys of a leader that is lost have agreed on that, and receive nothing from it.
const alarmTime = time.Second

// revoke has those who are left replace the leader as soon as they have (rule R15).
func (w *future) revoke(s *survivor, v *policy.View) {
	lost := func(o *survivor) bool { return o.Member == v.Lease.Holder }
	if s.lease.Revoke(false); v.Now < alarmTime || w.silent || !w.waits() || s.peer.Patroni ||
		slices.ContainsFunc(w.left, lost) {
		return
	}
	v.Lease.HolderSilent, v.Server.Barred = v.Now, v.Server.Answers
	for i := range v.Peers {
		v.Peers[i].Barred = v.Peers[i].Running && !v.Peers[i].Patroni
	}
	if s.early = policy.Revoked(*v, w.rules); s.early {
		s.lease.Revoke(true)
		t := s.lease.Takeable(v.Now, false)
		v.Lease.Takeable, v.Lease.TakeIn, v.Lease.TakeWhy, v.Lease.NeedVotes = t.Allowed, t.In, t.Why, t.NeedVotes
	}
}

// late says why the leader, when it is lost, is replaced only when its lease has run out.
func (w *future) late() string {
	leader, _ := w.now.Member(w.now.Leader.Name)
	able, key := 0, w.now.Sync
	for _, s := range w.left {
		if key.Votes(s.Member) && s.peer.Running && !s.peer.Patroni {
			able++
		}
	}
	switch why := policy.WhyLate(key, w.rules, leader.Name); {
	case why != "":
		return why
	case !w.waits() || leader.Unwaited:
		return "synchronous_commit has commits wait for nobody"
	case leader.Pgregent == "":
		return "the leader is a Patroni member"
	}
	return fmt.Sprintf("that takes %d synchronous standbys that run pgregent, and %d do", key.Quorum+1, able)
}

// endure is who leads without the store when its lease would have ended; nil: nobody.
func (w *future) endure() *survivor {
	for _, s := range w.left {
		if w.leads(s, lease.Validity(w.rules.Dynamic.TTL)) {
			return s
		}
	}
	return nil
}

// promised reports whether those who are left promise a leader enough to go on without the store (rule R12).
func (w *future) promised(s *survivor) bool {
	// Its last renewal has counted, which the lease here has not seen.
	step, err := s.lease.Renew(0, s.session, w.rules.Dynamic.TTL, nil)
	if err != nil {
		return false
	}
	item, _ := w.snap.Item(lease.KeyLease)
	s.lease.Settle(step, dcs.Result{Versions: map[string]dcs.Version{lease.KeyLease: item.Version + 1,
		lease.KeyLeader: item.Version + 1}}, nil)
	round, err := s.lease.Round(0, w.rules.Dynamic.TTL)
	if err != nil || !w.rules.Dynamic.FailsafeMode {
		return false
	}
	for _, o := range w.left {
		switch {
		case o.peer.Patroni:
			round.Accepted(o.Member)
		case o.grantsToHolder():
			round.Promised(o.Member)
		}
	}
	return round.Enough()
}

// unpromised says who does not promise that, of how many that are needed.
func (w *future) unpromised() string {
	item, _ := w.snap.Item(lease.KeyLease)
	r, _ := lease.ParseRecord(item.Value)
	l := r.List()
	here := func(name string) bool {
		return slices.ContainsFunc(w.left, func(s *survivor) bool {
			return s.Member == name && (s.peer.Patroni || s.grantsToHolder())
		})
	}
	missing := slices.DeleteFunc(slices.Clone(l.Members), here)
	switch {
	case !here(w.now.Leader.Name):
		return "nobody can take over without the store"
	case len(l.Members) == 0:
		return "the leader stops without the store, because there is no failsafe list yet"
	case len(missing) == 0:
		return "the leader does not go on without the store"
	}
	return fmt.Sprintf("without the store the leader needs %s of the failsafe list (%s), its own included, and gets %d: "+
		"nothing comes from %s", counted(l.Promises(), "promise"), strings.Join(l.Members, ", "),
		len(l.Members)-len(missing), strings.Join(missing, ", "))
}

// patroniEndures is the same of a Patroni leader, who needs the consent of everybody.
func (w *future) patroniEndures() bool {
	for name := range w.now.Failsafe.Members {
		if !slices.ContainsFunc(w.left, func(s *survivor) bool { return s.Member == name }) {
			return false
		}
	}
	return w.rules.Dynamic.FailsafeMode
}
