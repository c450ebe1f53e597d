package agent_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/diagnose/overview"
)

// An overview describes the cluster and is computed at most once per second.
func TestOverview(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubbleWith(t, asynchronous(), "a", "b")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		<-time.After(5 * time.Second)
		node := b.leader().node
		leader := node.View().Self.Name
		o, err := node.Overview(t.Context())
		require.NoError(t, err)
		require.Equal(t, leader, o.Leader)
		require.Equal(t, leader, o.By)
		require.True(t, o.Healthy, o.Summary)
		require.Equal(t, leader+" is the leader and accepts writes; 1 of 1 replicas can be promoted", o.Summary)
		require.Len(t, o.Members, 2)
		for _, m := range o.Members {
			require.True(t, m.Reachable)
			require.Equal(t, m.Name != leader, m.Eligible)
			if m.Name != leader {
				require.Equal(t, "would be promoted if the leader failed now", m.Next)
				require.Equal(t, leader+" remains the leader, and writes are not interrupted", m.IfLost)
				require.NotNil(t, m.Lag)
				require.Equal(t, leader, m.Upstream)
			} else {
				require.Empty(t, m.Upstream)
				require.Positive(t, m.LeaseLeft)
				require.Contains(t, m.IfLost, " is promoted, and ")
			}
		}
		again := func() overview.Overview {
			o, err := node.Overview(t.Context())
			require.NoError(t, err)
			return o
		}
		<-time.After(900 * time.Millisecond)
		require.Equal(t, o.At, again().At)
		<-time.After(200 * time.Millisecond)
		require.True(t, again().At.After(o.At))
		require.True(t, node.HasCachedEvents())
		<-time.After(2 * time.Minute)
		require.False(t, node.HasCachedEvents(), "no client requests the overview anymore")
		require.Equal(t, o.Leaderships, again().Leaderships)
	})
}

// A disk that hangs on event reads leaves the overview incomplete and does not affect the leader.
func TestOverviewOnHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		leader, end := b.leader(), make(chan struct{})
		defer close(end)
		leader.node.HangPast(end)
		for range 30 {
			o, err := leader.node.Overview(t.Context())
			require.NoError(t, err)
			require.Equal(t, []string{o.Leader}, o.MissingEvents)
			<-time.After(time.Second)
		}
		require.True(t, b.healthy())
		require.Equal(t, leader, b.leader())
	})
}

// A member's cached events remain available when it becomes unreachable.
func TestOverviewOfLostMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b", "c")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		<-time.After(10 * time.Second)
		old, next := b.leader(), b.others()[0]
		b.ask(old.name, next.name)
		b.until("it is the leader", 10*time.Second, func() bool { return b.leader() == next })
		b.until("healthy", 20*time.Second, b.healthy)
		fetchOverview := func() overview.Overview {
			<-time.After(2 * time.Second)
			o, err := old.node.Overview(t.Context())
			require.NoError(t, err)
			require.NotEmpty(t, o.Outages)
			return o
		}
		before := fetchOverview()
		require.NotEmpty(t, before.Outages[0].Why)
		require.Empty(t, before.MissingEvents)
		lost := time.Now()
		b.down.set(true, next.name)
		after := fetchOverview()
		for _, m := range after.Members {
			if m.Name == next.name { // The DCS still shows it as running.
				require.Equal(t, "unreachable", m.State)
				require.WithinDuration(t, lost, m.LastContact, 3*time.Second)
			} else {
				require.Equal(t, "running", m.State)
			}
		}
		require.Equal(t, next.name+" is the leader according to the DCS but is unreachable; if it has failed, "+
			b.others()[0].name+" will be promoted", after.Summary)
		require.Equal(t, before.Outages[0].Why, after.Outages[0].Why)
		require.Equal(t, before.Outages[0].Decisions, after.Outages[0].Decisions)
		require.Equal(t, []string{next.name}, after.MissingEvents, "something new may be missing")
	})
}

// During a DCS outage, an unreachable leader may still be running, as its grant requests show. The overview does not
// claim that writes have ended.
func TestOverviewOfUnreachableLeaderWithoutDCS(t *testing.T) {
	inBubble(t, nil, func(t *testing.T, b *bubble) {
		<-time.After(10 * time.Second)
		unreachable, other := b.leader(), b.others()[0]
		b.freeze()
		defer b.thaw()
		b.down.set(true, unreachable.name)
		for range 20 {
			<-time.After(2 * time.Second)
			o, err := other.node.Overview(t.Context())
			require.NoError(t, err)
			require.Equal(t, unreachable.name+" is the leader according to the DCS but is unreachable. "+
				"If it has failed, no member can be promoted: "+
				"failover is impossible without a working DCS", o.Summary)
			require.Empty(t, o.Outages)
			require.Equal(t, unreachable.name, o.Leader)
			require.False(t, o.AcceptsWrites)
		}
	})
}

// The key of a stopped replica disappears with its session, but the overview still shows the member.
func TestOverviewWithoutMember(t *testing.T) {
	inBubble(t, nil, func(t *testing.T, b *bubble) {
		<-time.After(10 * time.Second)
		gone := b.others()[0]
		gone.cancel()
		require.NoError(t, <-gone.done)
		gone.done <- nil // for stop
		<-time.After(30 * time.Second)
		o, err := b.leader().node.Overview(t.Context())
		require.NoError(t, err)
		require.Len(t, o.Members, 3)
		require.False(t, o.Healthy)
		require.Equal(t, b.leader().name+" is the leader and accepts writes, but there is no response from "+gone.name, o.Summary)
		<-gone.done
		b.start(gone.name)
		b.until("it is back", 20*time.Second, b.healthy)
		<-time.After(2 * time.Second)
		o, err = b.leader().node.Overview(t.Context())
		require.NoError(t, err)
		require.Len(t, o.Incidents, 1)
		require.Contains(t, o.Incidents[0].Text, gone.name+" was absent from the DCS from ")
	})
}

// A member that has lost its events reports the gap, and the report claims nothing that they could contradict.
func TestOverviewWithoutRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		<-time.After(10 * time.Second)
		old, next := b.leader(), b.others()[0]
		b.ask(old.name, next.name)
		b.until("healthy", 20*time.Second, func() bool { return b.healthy() && b.leader() == next })
		fetchOverview := func() overview.Overview {
			<-time.After(2 * time.Second)
			o, err := next.node.Overview(t.Context())
			require.NoError(t, err)
			require.Len(t, o.Outages, 1)
			return o
		}
		require.Empty(t, fetchOverview().Incidents)
		old.cancel()
		require.NoError(t, <-old.done)
		require.NoError(t, os.Remove(filepath.Join(old.stateDir, "events.json")))
		b.start(old.name)
		b.until("healthy", 20*time.Second, b.healthy)
		o := fetchOverview()
		require.Len(t, o.Incidents, 1)
		require.Equal(t, []string{old.name}, o.Incidents[0].Members)
		require.WithinDuration(t, time.Now(), o.Incidents[0].Until, 20*time.Second)
		require.Contains(t, o.Outages[0].Cause, "not recorded")
		require.Equal(t, []string{old.name}, o.Outages[0].Missing)
	})
}
