package syncrep

import (
	"bufio"
	"encoding/json"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

type vector struct {
	In struct {
		Leader    string
		Quorum    int
		Voters    []string
		Numsync   int
		Sync      []string
		Confirmed int `json:"numsync_confirmed"`
		Active    []string
		Count     int    `json:"sync_wanted"`
		Wanted    string `json:"leader_wanted"`
	}
	Out   [][4]any
	Error string
}

func (v vector) plan() ([]Step, error) {
	in := v.In
	return Plan(State{Acks{in.Numsync, NewNames(in.Sync...)}, Votes{in.Leader, in.Quorum, NewNames(in.Voters...)}},
		Target{Leader: in.Wanted, Count: in.Count, Active: NewNames(in.Active...),
			Ready: NewNames(in.Sync...)[:min(in.Confirmed, len(in.Sync))]})
}

// TestVectors checks that Plan takes the same steps as Patroni 4.1.5 in 2,000 states, and fails where Patroni does.
func TestVectors(t *testing.T) {
	f, err := os.Open("testdata/quorum.jsonl")
	require.NoError(t, err)
	defer f.Close()
	n, bad := 0, 0
	for lines := bufio.NewScanner(f); lines.Scan(); n++ {
		var v vector
		require.NoError(t, json.Unmarshal(lines.Bytes(), &v))
		steps, err := v.plan()
		got := [][4]any{}
		for _, s := range steps {
			switch s.Kind {
			case StepVotes:
				got = append(got, [4]any{"quorum", s.Votes.Leader, s.Votes.Quorum, s.Votes.Voters})
			case StepAcks:
				got = append(got, [4]any{"sync", s.Votes.Leader, s.Acks.Count, s.Acks.Members})
			case StepRefresh:
				got = append(got, [4]any{"restart", s.Votes.Leader, s.Votes.Quorum, s.Votes.Voters})
			}
		}
		for i := range got {
			if got[i][3].(Names) == nil {
				got[i][3] = Names{}
			}
		}
		a, _ := json.Marshal(got)
		if v.Out == nil {
			v.Out = [][4]any{}
		}
		b, _ := json.Marshal(v.Out)
		if (err != nil) != (v.Error != "") || err == nil && string(a) != string(b) {
			if bad++; bad <= 12 {
				t.Errorf("%s\n got %s %v\nwant %s %s", lines.Bytes(), a, err, b, v.Error)
			}
		}
	}
	require.Zero(t, bad)
	require.Equal(t, 2000, n)
}

// TestText round-trips Patroni's format and parses handwritten values.
func TestText(t *testing.T) {
	for text, acks := range map[string]Acks{
		``:                     {},
		`"node-1"`:             {1, NewNames("node-1")},
		`node1`:                {1, NewNames("node1")},
		`2 ("a-1","b-1")`:      {2, NewNames("b-1", "a-1")},
		`3 (_b,"Any","fi""x")`: {3, NewNames("Any", `fi"x`, "_b")},
	} {
		require.Equal(t, text, acks.FormatStandbyNames(true))
		got, err := ParseAcks(text)
		require.NoError(t, err, text)
		require.Equal(t, acks, got)
	}
	require.Equal(t, `ANY 1 (b,"first")`, Acks{1, NewNames("first", "b")}.FormatStandbyNames(false))
	for text, acks := range map[string]Acks{
		"any 2 ( a , \"b c\" ,C)": {2, NewNames("a", "b c", "C")}, "FIRST 1 (x,y)": {1, NewNames("x", "y")},
		" a, b ": {1, NewNames("a", "b")}, "5 (a)": {1, NewNames("a")}, "ANY 1 (a,A)": {1, NewNames("a")},
	} {
		got, err := ParseAcks(text)
		require.NoError(t, err, text)
		require.Equal(t, acks, got, text)
	}
	for _, text := range []string{"*", "ANY 1 (*)", "a b", `"a`, "1 (a"} {
		_, err := ParseAcks(text)
		require.Error(t, err, text)
	}
}

// After the promotion of a non-voter that an operator named, commits wait for more standbys than for a voter.
func TestPromotionOfNonVoter(t *testing.T) {
	s := State{Votes: Votes{Leader: "a", Voters: NewNames("b")}}
	require.Equal(t, Acks{Count: 1, Members: NewNames("a")}, s.AfterPromotion("b", 1).Acks)
	require.Equal(t, Acks{Count: 2, Members: NewNames("a", "b")}, s.AfterPromotion("c", 1).Acks)
}

// Member b succeeded a without writing the `sync` key, and shut down cleanly. Member c has all of b's WAL, which
// becomes readable, but a does not.
func TestTakeoverByNonVoter(t *testing.T) {
	v := Votes{Leader: "a", Voters: NewNames("b")}
	require.Equal(t, Votes{Leader: "b", Voters: NewNames("c")}, v.AfterTakeover("c", "b"))
	require.Equal(t, v, v.AfterTakeover("c", ""), "a member that an operator promoted may lack commits")
	require.Empty(t, Votes{}.AfterTakeover("c", "b").Leader, "an empty sync key guarantees nothing")
}

// TestModeChangeKeepsVoters checks that a change of synchronous_mode never writes a sync key without voters, and that no
// standby acknowledges a commit before the key exists.
func TestModeChangeKeepsVoters(t *testing.T) {
	b, both := Names{"b"}, Names{"b", "c"}
	on, quorum := Target{All: true, Leader: "a", Count: 1, Active: b}, Target{Leader: "a", Count: 1, Active: both}
	onState, quorumState := State{Acks{1, b}, Votes{"a", 0, b}}, State{Acks{1, both}, Votes{"a", 1, both}}
	for name, c := range map[string]struct {
		from, to State
		target   Target
	}{
		"off to on":     {State{}, onState, on},
		"off to quorum": {State{}, quorumState, quorum},
		"quorum to on":  {quorumState, onState, on},
		"on to quorum":  {onState, quorumState, quorum},
	} {
		t.Run(name, func(t *testing.T) {
			s, w := c.from, c.target
			for range 20 {
				step := NextStep(s, w)
				switch s = s.apply(step); step.Kind {
				case StepNone:
					w.Ready = w.Active
				case StepAcks:
					w.Ready = nil
				}
				if s.Votes.Leader == "" {
					require.True(t, s.BlocksCommits(both), "%+v", s)
				} else {
					require.NotEmpty(t, s.Votes.Voters)
				}
			}
			require.Equal(t, c.to, s)
		})
	}
}
