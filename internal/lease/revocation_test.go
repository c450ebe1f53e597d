package lease_test

import (
	"fmt"
	"math/bits"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// What follows is every order of events around a take by revocation (rule R15): a leader that lives on, its synchronous
// standbys, the record and the key `sync`. Requests may be performed late, also after their sender has died; agents
// begin anew at any time; a member acts by what it read last. Who has which commits is checked in package syncrep.

// revocation is the state of that world.
type revocation struct {
	record uint8 // the version of the record: the leader renews it
	taken  bool  // by revocation: from then on the leader must acknowledge nothing
	alone  bool  // the key sync says that nobody but the leader may be promoted
	free   bool  // the leader's commits wait for nobody
	write  write // of the leader, to the key sync, under way
	nodes  [3]standby
	taker  [2]taker
}

// write is a request that says that the leader goes on alone.
type write struct {
	sent   bool
	record uint8 // its condition
}

type standby struct {
	receives bool  // from the leader
	barred   uint8 // the version of the record at which it receives nothing; 0: none
	read     uint8 // what it read last
}

type taker struct {
	about uint8 // the version that the answers are about
	have  uint8 // who receives nothing, a set
	alone bool  // the key sync as it was read
	sent  bool  // the take is under way
}

// revocationRules can be switched off, one at a time.
type revocationRules struct {
	enough  bool // so many are barred that the others cannot acknowledge a commit
	same    bool // at the version of the record that is replaced
	kept    bool // over a restart of the agent
	newer   bool // until the record has changed
	votes   bool // the take holds only while the key sync is as it was read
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
	if !s.alone && !s.write.sent {
		for v := uint8(1); v <= s.record; v++ {
			do("the leader wants to go on alone", func(s *revocation) { s.write = write{true, v} })
		}
	}
	if s.write.sent {
		do("the key sync is written", func(s *revocation) {
			s.alone = s.alone || s.write.record == s.record && !s.taken || !w.covered
			s.write = write{}
		})
	}
	if s.alone && !s.free {
		do("commits wait for nobody", func(s *revocation) { s.free = true })
	}
	for i := range w.standbys {
		w.standby(s, i, do)
	}
	for i := range s.taker {
		w.take(s, i, do)
	}
}

func (w revocationWorld) standby(s revocation, i int, do func(string, func(*revocation))) {
	n, name := s.nodes[i], string(rune('b'+i))
	if n.read != s.record {
		do(name+" reads", func(s *revocation) { s.nodes[i].read = s.record })
	}
	if n.barred < n.read {
		do(name+" receives no more", func(s *revocation) { s.nodes[i].receives, s.nodes[i].barred = false, n.read })
	}
	// After the take what is read names another leader.
	leads := !s.taken || n.read < s.record
	if !n.receives && leads && (n.barred == 0 || n.barred < n.read || !w.newer) {
		do(name+" receives again", func(s *revocation) { s.nodes[i].receives, s.nodes[i].barred = true, 0 })
	}
	if n.barred > 0 && !w.kept {
		do("the agent of "+name+" begins anew", func(s *revocation) { s.nodes[i].barred = 0 })
	}
}

// take is what standby i does to take over.
func (w revocationWorld) take(s revocation, i int, do func(string, func(*revocation))) {
	t, name := s.taker[i], string(rune('b'+i))
	if t.sent {
		do("the take of "+name+" is performed", func(s *revocation) {
			if s.record == t.about && !s.taken && (s.alone == t.alone || !w.votes) {
				s.taken, s.record = true, s.record+1
			}
			s.taker[i] = taker{}
		})
		return
	}
	if t.about != s.nodes[i].read {
		do(name+" asks", func(s *revocation) { s.taker[i] = taker{about: s.nodes[i].read, alone: s.alone} })
	}
	for j := range w.standbys {
		if n := s.nodes[j]; t.about > 0 && t.have>>j&1 == 0 && n.barred > 0 && (n.barred == t.about || !w.same) {
			do(fmt.Sprintf("%s hears from %c", name, 'b'+j), func(s *revocation) { s.taker[i].have |= 1 << j })
		}
	}
	need := w.standbys - w.count + 1
	if !w.enough {
		need--
	}
	if own := t.have>>i&1 == 1; own && !t.alone && bits.OnesCount8(t.have) >= need && t.have > 0 {
		do(name+" sends its take", func(s *revocation) { s.taker[i].sent = true })
	}
}

// explore returns the shortest way to a state that breaks the rule; nil: there is none.
func (w revocationWorld) explore() (way []string, states int) {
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
			for way = []string{bad}; s != first; s = before[s].state {
				way = append([]string{before[s].how}, way...)
			}
			return way, len(before)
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
		way, states := revocationWorld{all, size[0], size[1]}.explore()
		require.Empty(t, way)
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
		way, _ := revocationWorld{rules, 2, 1}.explore()
		require.NotEmpty(t, way, "nothing happens without the rule %q", name)
		t.Logf("without %q: %q", name, way)
	}
}
