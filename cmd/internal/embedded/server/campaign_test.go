package server

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/embedded"
)

func TestIsBestCandidate(t *testing.T) {
	up := func(id, index uint64) embedded.Member {
		return embedded.Member{ID: id, RaftIndex: index, Reachable: true}
	}
	for name, c := range map[string]struct {
		survivors embedded.Members
		quorum    int
		want      []uint64
	}{
		"equal logs":   {embedded.Members{up(1, 7), up(2, 7)}, 2, []uint64{2}},
		"longer log":   {embedded.Members{up(1, 8), up(2, 7)}, 2, []uint64{1}},
		"isolated":     {embedded.Members{up(1, 7), {ID: 2}}, 2, nil},
		"two voters":   {embedded.Members{up(1, 7)}, 2, nil},
		"another down": {embedded.Members{up(1, 7), up(2, 7), up(3, 7), {ID: 4}}, 3, []uint64{3}},
	} {
		var got []uint64
		for _, m := range c.survivors {
			if isBestCandidate(c.survivors, m.ID, c.quorum) {
				got = append(got, m.ID)
			}
		}
		require.Equal(t, c.want, got, name)
	}
}

func TestFollowerReplacesRaftLeaderLostWithPrimary(t *testing.T) {
	t.Parallel()
	all := newCluster(t, 3)
	hasCampaigned := func(n *node) bool {
		log, _ := os.ReadFile(n.LogFile())
		return strings.Contains(string(log), "starting an election")
	}
	// On a busy machine, raft's own election may come first.
	eventually(t, "a follower starts the election", func() bool {
		leader := raftLeader(t, all)
		others := slices.DeleteFunc(slices.Clone(all), func(n *node) bool { return n == leader })
		leader.put("leader", leader.Name)
		others[0].requireValue("leader", leader.Name)
		others[1].requireValue("leader", leader.Name)
		leader.signal(syscall.SIGSTOP)
		defer leader.signal(syscall.SIGCONT)
		others[0].put("leader", "nobody")
		return slices.ContainsFunc(others, hasCampaigned)
	})
}
