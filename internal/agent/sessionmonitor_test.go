package agent_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/postgres"
)

// probedServer is a server whose new sessions have the result that a test sets.
type probedServer struct {
	*lockable

	mu           sync.Mutex
	fault        feature.SessionResult
	isPersistent bool // the fault outlasts a start
	starts       int  // since the fault was set
}

func (s *probedServer) Capabilities() postgres.Capabilities {
	caps := s.lockable.Capabilities()
	features := feature.Of(caps)
	features.ProbeSessions = s
	caps.Features = features
	return caps
}

func (s *probedServer) ProbeSession(context.Context) feature.SessionResult {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fault.Cause == "" || s.starts > 0 && !s.isPersistent {
		return feature.SessionResult{Outcome: feature.SessionPassed}
	}
	return s.fault
}

func (s *probedServer) Command(ctx context.Context, role postgres.Role) (postgres.Command, error) {
	s.mu.Lock()
	s.starts++
	s.mu.Unlock()
	return s.lockable.Command(ctx, role)
}

func (n *bubbleNode) failSessions(fault feature.SessionResult, isPersistent bool) {
	s := n.control.(*probedServer)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault, s.isPersistent, s.starts = fault, isPersistent, 0
}

func (n *bubbleNode) startsSinceFault() int {
	s := n.control.(*probedServer)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.starts
}

func (n *bubbleNode) healthCheck(path string) int {
	response := httptest.NewRecorder()
	rest.NewHandler(n.node, rest.Options{}).ServeHTTP(response, httptest.NewRequest(http.MethodGet, path, nil))
	return response.Code
}

func inProbedBubble(t *testing.T, names []string, f func(t *testing.T, b *bubble)) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubbleWith(t, map[string]any{"primary_start_timeout": 60})
		defer b.stop()
		b.join(names...)
		for name, n := range b.nodes {
			n.control = &probedServer{lockable: &lockable{Controller: n.fake}}
			b.start(name)
		}
		b.until("healthy", time.Minute, b.healthy)
		f(t, b)
	})
}

var (
	curableFault   = feature.SessionResult{Outcome: feature.SessionFailed, Cause: "shared memory", RestartCures: true}
	incurableFault = feature.SessionResult{Outcome: feature.SessionFailed, Cause: "missing library"}
	rejectedAgent  = feature.SessionResult{Outcome: feature.SessionRejected, Cause: "pg_hba.conf"}
	busyServer     = feature.SessionResult{Outcome: feature.SessionBlocked, Cause: "too many clients"}
)

func TestLeaderHandsOverToMemberWhoseSessionsWork(t *testing.T) {
	inProbedBubble(t, []string{"a", "b", "c"}, func(t *testing.T, b *bubble) {
		old, preferred, working := b.leader(), b.others()[0], b.others()[1]
		old.failSessions(incurableFault, true)
		preferred.failSessions(busyServer, true) // It is not degraded, and its name sorts first.
		b.until("reported", 15*time.Second, func() bool { return old.reports(problemcode.NewSessionsFail) })
		require.Equal(t, http.StatusOK, old.healthCheck("/primary"))

		took := b.until("handed over", time.Minute, func() bool { return b.leader() == working })
		require.Greater(t, took, 30*time.Second)
		b.until("reported again", time.Minute, func() bool { return b.healthy() && old.reports(problemcode.NewSessionsFail) })
		require.Equal(t, http.StatusServiceUnavailable, old.healthCheck("/replica"))
		require.Equal(t, http.StatusOK, preferred.healthCheck("/replica"))

		old.failSessions(feature.SessionResult{}, false)
		b.until("back in service", 5*time.Second, func() bool { return old.healthCheck("/replica") == http.StatusOK })
	})
}

// A leader whose existing sessions hang too serves nobody, so it neither waits as long nor queries its server before it hands over.
func TestHungLeaderHandsOverSoon(t *testing.T) {
	inProbedBubble(t, []string{"a", "b", "c"}, func(t *testing.T, b *bubble) {
		old := b.leader()
		old.failSessions(curableFault, false)
		old.control.(*probedServer).hung.Store(true)
		b.until("handed over", 25*time.Second, func() bool { return b.leader() != nil && b.leader() != old })
	})
}

func TestFailingSessionsStopNothingWithoutACure(t *testing.T) {
	everywhere := func(fault feature.SessionResult, isLockedOut bool) func(*bubble) {
		return func(b *bubble) {
			for _, n := range b.nodes {
				n.failSessions(fault, true)
				n.control.(*probedServer).locked.Store(isLockedOut)
			}
		}
	}
	for name, provoke := range map[string]func(*bubble){
		"shared fault":          everywhere(incurableFault, false),
		"all agents rejected":   everywhere(rejectedAgent, false),
		"all agents locked out": everywhere(rejectedAgent, true),
		"busy leader":           func(b *bubble) { b.leader().failSessions(busyServer, true) },
		"leader without a free connection": func(b *bubble) {
			b.leader().failSessions(busyServer, true)
			b.leader().control.(*probedServer).locked.Store(true)
		},
		"pause": func(b *bubble) {
			b.pause(true)
			everywhere(curableFault, false)(b)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inProbedBubble(t, []string{"a", "b"}, func(t *testing.T, b *bubble) {
				leader := b.leader()
				epoch := leader.node.Report().Epoch
				provoke(b)
				<-time.After(90 * time.Second) // This is longer than primary_start_timeout.
				require.Equal(t, leader, b.leader())
				require.Equal(t, epoch, leader.node.Report().Epoch)
				require.Zero(t, leader.startsSinceFault())
				require.NotEmpty(t, leader.node.Report().Problems)
				b.pause(false) // An agent leaves a paused server running.
			})
		})
	}
}

func TestServerIsRestartedOnce(t *testing.T) {
	inProbedBubble(t, []string{"a"}, func(t *testing.T, b *bubble) {
		n := b.leader()
		n.failSessions(curableFault, false)
		b.until("cured", time.Minute, func() bool { return n.startsSinceFault() == 1 && b.healthy() })
		require.False(t, n.reports(problemcode.NewSessionsFail))

		<-time.After(time.Minute)
		n.failSessions(curableFault, true)
		<-time.After(8 * time.Minute)
		require.Zero(t, n.startsSinceFault(), "the fault has returned too soon")
		<-time.After(13 * time.Minute)
		require.Equal(t, 1, n.startsSinceFault(), "a restart that did not help is not repeated")
	})
}

// After a minor release has been installed everywhere, the standbys restart first, and the leader hands over.
func TestCurableFaultOnAllMembers(t *testing.T) {
	inProbedBubble(t, []string{"a", "b", "c"}, func(t *testing.T, b *bubble) {
		old := b.leader()
		for _, n := range b.nodes {
			n.failSessions(curableFault, false)
		}
		b.until("handed over", time.Minute, func() bool { return b.healthy() && b.leader() != old })
		<-time.After(time.Minute)
		for _, n := range b.nodes {
			require.Equal(t, 1, n.startsSinceFault())
			require.Empty(t, n.node.Report().Problems)
		}
	})
}

func TestFaultThatFollowsTheLeaderMovesItOnce(t *testing.T) {
	inProbedBubble(t, []string{"a", "b"}, func(t *testing.T, b *bubble) {
		first, second := b.leader(), b.others()[0]
		first.failSessions(incurableFault, false)
		b.until("handed over", time.Minute, func() bool { return b.leader() == second })
		second.failSessions(incurableFault, false)
		<-time.After(2 * time.Minute)
		require.Zero(t, second.startsSinceFault())
	})
}

func TestLockedOutLeaderHandsOver(t *testing.T) {
	inProbedBubble(t, []string{"a", "b"}, func(t *testing.T, b *bubble) {
		old, next := b.leader(), b.others()[0]
		old.failSessions(rejectedAgent, true)
		old.control.(*probedServer).locked.Store(true)
		took := b.until("handed over", 2*time.Minute, func() bool { return b.leader() == next })
		require.Greater(t, took, time.Minute)
	})
}
