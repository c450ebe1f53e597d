package lease_test

import (
	"fmt"
	"math/bits"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// This file model-checks early failover (rule R15) over every order of events. The model has a leader that stays alive,
// its synchronous standbys, the record and the sync key. Requests may be applied late, even after their sender has
// died. Agents restart at any time, and members act on what they read last. Package syncrep checks which member has
// which commits.

// revocation is a state of the model.
type revocation struct {
	record     uint8 // the version of the record, which the leader renews
	taken      bool  // acquired by revocation; the leader must not acknowledge any more commits
	leaderOnly bool  // the sync key allows only the leader to be promoted
	free       bool  // the leader's commits wait for no standby
	write      write // the leader's in-flight write to the sync key
	nodes      [3]standby
	candidates [2]candidate
}

// write is a request to remove all standbys from the sync key.
type write struct {
	sent   bool
	record uint8 // its condition
}

type standby struct {
	receives       bool  // from the leader
	disconnectedAt uint8 // the version of the record at which it disconnected, or 0
	read           uint8 // what it read last
}

type candidate struct {
	about      uint8 // the version that the responses refer to
	have       uint8 // bit set of the disconnected standbys
	leaderOnly bool  // the sync key as it was read
	sent       bool  // the acquisition is in flight
}

// revocationRules lists the parts of the rule, which can be disabled individually.
type revocationRules struct {
	enough  bool // so many standbys disconnect that the rest cannot acknowledge a commit
	same    bool // they do so at the version of the record that is replaced
	kept    bool // they stay disconnected across a restart of the agent
	newer   bool // they stay disconnected until the record changes
	votes   bool // the acquisition is conditional on the sync key
	covered bool // the leader changes that key only while the record is its own
}

type revocationWorld struct {
	revocationRules
	standbys, count int // commits wait for count of the standbys
}

const lastRecord = 4

func (w revocationWorld) check(s revocation) string {
	receive := 0
	for _, n := range s.nodes {
		if n.receives {
			receive++
		}
	}
	if s.taken && (s.free || receive >= w.count) {
		return "the leader acknowledges a commit after it was revoked"
	}
	return ""
}

func (w revocationWorld) next(s revocation, emit func(string, revocation)) {
	do := func(what string, f func(*revocation)) {
		t := s
		f(&t)
		emit(what, t)
	}
	if !s.taken && s.record < lastRecord {
		do("the leader renews", func(s *revocation) { s.record++ })
	}
	if !s.leaderOnly && !s.write.sent {
		for v := uint8(1); v <= s.record; v++ {
			do("the leader tries to continue without standbys", func(s *revocation) { s.write = write{true, v} })
		}
	}
	if s.write.sent {
		do("the sync key is written", func(s *revocation) {
			s.leaderOnly = s.leaderOnly || s.write.record == s.record && !s.taken || !w.covered
			s.write = write{}
		})
	}
	if s.leaderOnly && !s.free {
		do("commits stop waiting for standbys", func(s *revocation) { s.free = true })
	}
	for i := range w.standbys {
		w.standby(s, i, do)
	}
	for i := range s.candidates {
		w.take(s, i, do)
	}
}

func (w revocationWorld) standby(s revocation, i int, do func(string, func(*revocation))) {
	n, name := s.nodes[i], string(rune('b'+i))
	if n.read != s.record {
		do(name+" reads", func(s *revocation) { s.nodes[i].read = s.record })
	}
	if n.disconnectedAt < n.read {
		do(name+" disconnects", func(s *revocation) { s.nodes[i].receives, s.nodes[i].disconnectedAt = false, n.read })
	}
	// After the acquisition, a read shows another leader.
	isLeader := !s.taken || n.read < s.record
	if !n.receives && isLeader && (n.disconnectedAt == 0 || n.disconnectedAt < n.read || !w.newer) {
		do(name+" reconnects", func(s *revocation) { s.nodes[i].receives, s.nodes[i].disconnectedAt = true, 0 })
	}
	if n.disconnectedAt > 0 && !w.kept {
		do("the agent of "+name+" restarts", func(s *revocation) { s.nodes[i].disconnectedAt = 0 })
	}
}

// take generates the steps by which standby i takes over.
func (w revocationWorld) take(s revocation, i int, do func(string, func(*revocation))) {
	t, name := s.candidates[i], string(rune('b'+i))
	if t.sent {
		do("the acquisition of "+name+" is applied", func(s *revocation) {
			if s.record == t.about && !s.taken && (s.leaderOnly == t.leaderOnly || !w.votes) {
				s.taken, s.record = true, s.record+1
			}
			s.candidates[i] = candidate{}
		})
		return
	}
	if t.about != s.nodes[i].read {
		do(name+" asks", func(s *revocation) { s.candidates[i] = candidate{about: s.nodes[i].read, leaderOnly: s.leaderOnly} })
	}
	for j := range w.standbys {
		if n := s.nodes[j]; t.about > 0 && t.have>>j&1 == 0 && n.disconnectedAt > 0 && (n.disconnectedAt == t.about || !w.same) {
			do(fmt.Sprintf("%s polls %c", name, 'b'+j), func(s *revocation) { s.candidates[i].have |= 1 << j })
		}
	}
	need := w.standbys - w.count + 1
	if !w.enough {
		need--
	}
	if own := t.have>>i&1 == 1; own && !t.leaderOnly && bits.OnesCount8(t.have) >= need && t.have > 0 {
		do(name+" sends its acquisition", func(s *revocation) { s.candidates[i].sent = true })
	}
}

// explore returns the shortest path to a state that violates the rule, or nil if there is none.
func (w revocationWorld) explore() (trace []string, states int) {
	type from struct {
		state revocation
		how   string
	}
	first := revocation{record: 1}
	for i := range w.standbys {
		first.nodes[i] = standby{receives: true, read: 1}
	}
	before, todo := map[revocation]from{first: {}}, []revocation{first}
	for ; len(todo) > 0; todo = todo[1:] {
		s := todo[0]
		if bad := w.check(s); bad != "" {
			for trace = []string{bad}; s != first; s = before[s].state {
				trace = append([]string{before[s].how}, trace...)
			}
			return trace, len(before)
		}
		w.next(s, func(how string, t revocation) {
			if _, seen := before[t]; !seen {
				before[t] = from{s, how}
				todo = append(todo, t)
			}
		})
	}
	return nil, len(before)
}

// TestRevocation: with all rules no leader acknowledges a commit after it was revoked, and each rule is needed.
func TestRevocation(t *testing.T) {
	all := revocationRules{true, true, true, true, true, true}
	sizes := [][2]int{{1, 1}, {2, 1}, {2, 2}}
	if os.Getenv("PROVE") == "full" {
		sizes = append(sizes, [2]int{3, 2}) // 13 million states, two minutes
	}
	for _, size := range sizes {
		trace, states := revocationWorld{all, size[0], size[1]}.explore()
		require.Empty(t, trace)
		t.Logf("%d standbys, commits wait for %d: %d states", size[0], size[1], states)
	}
	for name, off := range map[string]func(*revocationRules){
		"enough":  func(r *revocationRules) { r.enough = false },
		"same":    func(r *revocationRules) { r.same = false },
		"kept":    func(r *revocationRules) { r.kept = false },
		"newer":   func(r *revocationRules) { r.newer = false },
		"votes":   func(r *revocationRules) { r.votes = false },
		"covered": func(r *revocationRules) { r.covered = false },
	} {
		rules := all
		off(&rules)
		trace, _ := revocationWorld{rules, 2, 1}.explore()
		require.NotEmpty(t, trace, "no violation without the rule %q", name)
		t.Logf("without %q: %q", name, trace)
	}
}
