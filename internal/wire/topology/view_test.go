package topology

import (
	"bytes"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
)

// term returns a term of the first incarnation, or of the listed later ones.
func term(epoch uint64, leader string, laterIncarnations ...string) Term {
	return Term{Incarnations: append([]string{"first"}, laterIncarnations...), Epoch: epoch, Leader: leader}
}

// step is something that happens to a View.
type step func(*View)

func says(name string, role Role, t Term, others ...Member) step {
	return func(v *View) {
		v.Receive(name, Snapshot{Term: t, Self: Member{Name: name, Role: role}, Others: others})
	}
}

func lose(name string) step { return func(v *View) { v.Lose(name) } }

func routesAfter(known Term, steps ...step) Routes {
	v := NewView(known)
	for _, s := range steps {
		s(v)
	}
	return v.Routes()
}

// TestLoginsReachLeaderDuringPreparation checks that a session can reconnect after the leader gave up its role, until the cutover.
func TestLoginsReachLeaderDuringPreparation(t *testing.T) {
	announces := func(role Role) step {
		return func(v *View) {
			v.Receive("a", Snapshot{Term: term(1, "a"), Self: Member{Name: "a", Role: role}, Preparation: "1"})
		}
	}
	require.Equal(t, "a", routesAfter(Term{}, announces(RoleNone)).Primary.Name)
	require.Zero(t, routesAfter(Term{}, func(v *View) {
		v.Receive("a", Snapshot{Term: term(1, "a"), Self: Member{Name: "a", Role: RolePrimary}, Cutover: "2"})
	}).Primary)
	require.Zero(t, routesAfter(Term{}, announces(RoleStandby)).Primary)
	require.Zero(t, routesAfter(Term{}, announces(RoleNone), lose("a")).Primary)
	require.Zero(t, routesAfter(Term{}, announces(RoleNone), says("a", RoleNone, term(1, "a"))).Primary)
	require.Zero(t, routesAfter(Term{}, announces(RoleNone), says("b", RoleStandby, term(2, "b"))).Primary)
}

func TestPrimary(t *testing.T) {
	aLeads := says("a", RolePrimary, term(1, "a"))
	cConfirms := func(leader string, t Term) step {
		return says("c", RoleStandby, t, Member{Name: leader, Role: RolePrimary})
	}
	recreated := Term{Incarnations: []string{"unrelated"}, Epoch: 1, Leader: "b"}
	for name, c := range map[string]struct {
		known           Term
		steps           []step
		leader, primary string
	}{
		"nothing is known":                      {},
		"a member without a term is no primary": {steps: []step{says("a", RolePrimary, Term{})}},
		"the leader's claim":                    {steps: []step{aLeads}, leader: "a", primary: "a"},
		"a lost stream changes nothing":         {steps: []step{aLeads, lose("a")}, leader: "a", primary: "a"},
		"a member without a term changes nothing": {
			steps: []step{aLeads, lose("a"), says("b", RoleNone, Term{})}, leader: "a", primary: "a"},
		"any member's newer term voids the claim":  {steps: []step{aLeads, says("c", RoleStandby, term(2, "b"))}, leader: "b"},
		"a release voids the claim":                {steps: []step{aLeads, says("c", RoleStandby, term(1, ""))}},
		"a release is final":                       {steps: []step{says("c", RoleStandby, term(1, "")), lose("c"), aLeads}},
		"a new leader in recovery gets no clients": {steps: []step{aLeads, says("b", RolePromoting, term(2, "b"))}, leader: "b"},
		"a former leader cannot draw the proxy back": {
			steps: []step{says("b", RolePrimary, term(2, "b")), lose("b"), aLeads}, leader: "b", primary: "b"},
		"nor after a restart of the proxy": {known: term(2, "b"), steps: []step{aLeads}, leader: "b"},
		"a claim does not carry over to the same member's next term": {
			steps: []step{aLeads, lose("a"), says("c", RoleStandby, term(2, "a"))}, leader: "a"},
		"a later incarnation beats a higher epoch": {
			steps:  []step{says("b", RolePrimary, term(2, "b", "second")), lose("b"), says("a", RolePrimary, term(9, "a"))},
			leader: "b", primary: "b"},
		"another member's word for an unreachable leader": {steps: []step{cConfirms("b", term(2, "b"))}, leader: "b", primary: "b"},
		"that word outlasts its stream":                   {steps: []step{cConfirms("b", term(2, "b")), lose("c")}, leader: "b", primary: "b"},
		"that word counts only in its term":               {known: term(4, "b"), steps: []step{cConfirms("b", term(2, "b"))}, leader: "b"},
		"the leader's stream stalls before the acquisition": {
			steps: []step{says("b", RoleStandby, term(1, "a")), cConfirms("b", term(2, "b"))}, leader: "b", primary: "b"},
		"the leader's stream stalls during the promotion": {
			steps: []step{says("b", RolePromoting, term(2, "b")), cConfirms("b", term(2, "b"))}, leader: "b", primary: "b"},
		"the leader knows best that it is shutting down": {
			steps: []step{aLeads, says("a", RoleNone, term(1, "a")), cConfirms("a", term(1, "a"))}, leader: "a"},
		"the leader knows best that it is in recovery again": {
			steps: []step{aLeads, says("a", RolePromoting, term(1, "a")), cConfirms("a", term(1, "a"))}, leader: "a"},
		"the leader becomes unreachable during a restart": {
			steps: []step{says("a", RoleNone, term(1, "a")), lose("a"), cConfirms("a", term(1, "a"))}, leader: "a", primary: "a"},
		"a cluster that was created again is followed": {
			known: term(9, "a"), steps: []step{says("b", RolePrimary, recreated)}, leader: "b", primary: "b"},
		"but not while a member of the known one responds": {
			steps: []step{aLeads, says("b", RolePrimary, recreated)}, leader: "a", primary: "a"},
	} {
		t.Run(name, func(t *testing.T) {
			routes := routesAfter(c.known, c.steps...)
			require.Equal(t, c.leader, routes.Term.Leader)
			require.Equal(t, c.primary, routes.Primary.Name)
		})
	}
}

func TestStandbys(t *testing.T) {
	now := term(1, "a")
	b, c := Member{Name: "b", Role: RoleStandby}, Member{Name: "c", Role: RoleStandby}
	laggingB := Member{Name: "b", Role: RoleStandby, Lag: 7}
	bServes := says("b", RoleStandby, now)
	for name, test := range map[string]struct {
		steps []step
		want  []Member
	}{
		"sorted by name":            {[]step{bServes, says("c", RoleStandby, now), says("a", RolePrimary, now)}, []Member{b, c}},
		"a new term drops none":     {[]step{bServes, says("c", RolePromoting, term(2, "c"))}, []Member{b}},
		"its own word counts most":  {[]step{says("b", RoleNone, now), says("a", RolePrimary, now, b)}, nil},
		"lost but confirmed":        {[]step{bServes, lose("b"), says("a", RolePrimary, now, laggingB)}, []Member{laggingB}},
		"lost and no longer listed": {[]step{bServes, lose("b"), says("a", RolePrimary, now)}, nil},
		"all streams lost":          {[]step{bServes, says("a", RolePrimary, now, b), lose("b"), lose("a")}, []Member{b}},
		"promoted according to another member": {
			[]step{bServes, says("c", RoleStandby, term(2, "b"), Member{Name: "b", Role: RolePrimary})}, []Member{c}},
		"two streams to one member": {
			[]step{bServes, func(v *View) { v.Receive("alias", Snapshot{Term: now, Self: laggingB}) }}, []Member{laggingB}},
	} {
		t.Run(name, func(t *testing.T) { require.Equal(t, test.want, routesAfter(Term{}, test.steps...).Standbys) })
	}
}

// Members report a series of leaderships with arbitrary delays, and streams break at random.
func TestRoutesNeverGoBack(t *testing.T) {
	names := []string{"a", "b", "c"}
	type phase struct {
		term       Term
		isPromoted bool
	}
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		var history []phase
		for epoch := range uint64(5) {
			next := term(epoch+1, names[random.IntN(len(names))])
			history = append(history, phase{next, false}, phase{next, true})
		}
		v, positions, newest := NewView(Term{}), map[string]int{}, 0
		for range 60 {
			name := names[random.IntN(len(names))]
			positions[name] = min(positions[name]+random.IntN(3), len(history)-1)
			seen := history[positions[name]]
			newest = max(newest, positions[name])
			switch leader := seen.term.Leader; {
			case name == leader && seen.isPromoted:
				says(name, RolePrimary, seen.term)(v)
			case name == leader:
				says(name, RolePromoting, seen.term)(v)
			case seen.isPromoted:
				says(name, RoleStandby, seen.term, Member{Name: leader, Role: RolePrimary})(v)
			default:
				says(name, RoleStandby, seen.term)(v)
			}
			if random.IntN(3) == 0 {
				v.Lose(names[random.IntN(len(names))])
			}
			routes, want := v.Routes(), history[newest]
			require.Equal(t, want.term, routes.Term, "seed %d", seed)
			require.Equal(t, want.isPromoted, routes.Primary.Name == want.term.Leader, "seed %d", seed)
			require.Equal(t, want.isPromoted, routes.Primary.Name != "", "seed %d", seed)
		}
	}
}

func TestReadStream(t *testing.T) {
	want := []Snapshot{{Scope: "small"}, {Scope: "large", CACertificates: strings.Repeat("x\n", 9000)}}
	incomplete := Snapshot{Scope: "cut"}.Event()[:20]
	text := bytes.Join([][]byte{want[0].Event(), want[1].Event(), incomplete}, []byte(Keepalive))
	var got []Snapshot
	collect := func(s Snapshot) error {
		got = append(got, s)
		return nil
	}
	require.ErrorIs(t, ReadStream(iotest.HalfReader(bytes.NewReader(text)), collect), io.EOF)
	require.Equal(t, want, got)
	require.ErrorContains(t, ReadStream(bytes.NewReader(make([]byte, 2*maxSnapshotSize)), collect), "exceeds")
}
