package notify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/problem"
)

// testCluster runs the services of the members a, b and c in a synctest bubble. Like the agent, each member evaluates the
// cluster once a minute, and whenever the test changes it.
type testCluster struct {
	t       *testing.T
	members map[string]*testMember
	probes  atomic.Int32

	mu        sync.Mutex
	settings  protected.Settings
	changed   chan struct{}
	leader    string
	epoch     uint64
	hasNoDCS  bool
	findings  []health.Finding
	failing   map[string]error // by destination; context.DeadlineExceeded makes it hang
	attempts  map[string]int
	received  map[string][]message
	exchanges int
}

type testMember struct {
	c         *testCluster
	name, dir string
	stop      func()

	// c.mu guards these fields.
	service                      *Service // nil while the member is down
	report                       *api.Report
	replaced                     chan struct{}
	problems                     []problem.Problem
	isCutOff, isOffline, isOlder bool // from the cluster; from the destinations; it lacks notifications
}

func inCluster(t *testing.T, test func(*testing.T, *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, members: map[string]*testMember{}, changed: make(chan struct{}), leader: "b", epoch: 1,
			failing: map[string]error{}, attempts: map[string]int{}, received: map[string][]message{}}
		for _, name := range []string{"a", "b", "c"} {
			c.members[name] = &testMember{c: c, name: name, dir: t.TempDir(), replaced: make(chan struct{})}
		}
		c.change(func() {})
		for _, m := range c.members {
			m.start()
			defer func() { m.stop() }()
		}
		c.add("chat", api.DestinationWebhook)
		test(t, c)
	})
}

func (c *testCluster) Current() (protected.Settings, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.settings, c.changed
}

func (c *testCluster) Update(_ context.Context, _ string, change func(*protected.Settings) error) (next protected.Settings, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	text, _ := json.Marshal(c.settings)
	if err = errors.Join(json.Unmarshal(text, &next), change(&next)); err == nil {
		close(c.changed)
		c.settings, c.changed = next, make(chan struct{})
	}
	return next, err
}

func (c *testCluster) add(name, kind string) {
	require.NoError(c.t, c.members["b"].service.Add(c.t.Context(), api.Destination{Name: name, Kind: kind, Target: "https://x.test/"}, ""))
	synctest.Wait()
	c.take(name)
}

// change changes the cluster, and lets all members evaluate it.
func (c *testCluster) change(f func()) {
	c.mu.Lock()
	f()
	for _, m := range c.members {
		m.evaluate()
	}
	c.mu.Unlock()
	synctest.Wait()
}

func (c *testCluster) find(findings ...health.Finding) { c.change(func() { c.findings = findings }) }
func (c *testCluster) elect(name string)               { c.change(func() { c.leader, c.epoch = name, c.epoch+1 }) }

func (c *testCluster) pass(d time.Duration) {
	for ; d > 0; d -= time.Minute {
		<-time.After(min(d, time.Minute))
		c.change(func() {})
	}
}

// take returns and forgets what a destination has received.
func (c *testCluster) take(destination string) []message {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer delete(c.received, destination)
	return c.received[destination]
}

// expect checks what chat receives within half a minute.
func (c *testCluster) expect(want ...string) []message {
	c.t.Helper()
	c.pass(30 * time.Second)
	messages := c.take("chat")
	var got []string
	for _, m := range messages {
		got = append(got, fmt.Sprint(m.Sender, " ", m.Event, " ", m.Code, m.Leader, " ", m.Members))
	}
	require.Equal(c.t, want, got)
	return messages
}

func (m *testMember) start() {
	probe := func(context.Context, string, time.Duration) (api.Probes, error) {
		m.c.probes.Add(1)
		return api.Probes{}, nil
	}
	s := New(Config{Member: m, Settings: m.c, Post: m.post, Probe: probe, File: m.dir + "/ledger", Log: slog.New(slog.DiscardHandler)})
	s.send = m.send
	m.c.mu.Lock()
	m.service = s
	m.c.mu.Unlock()
	ctx, cancel := context.WithCancel(m.c.t.Context())
	var running sync.WaitGroup
	running.Go(func() { s.Run(ctx) })
	m.stop = func() {
		cancel()
		running.Wait()
		m.c.mu.Lock()
		defer m.c.mu.Unlock()
		m.service = nil
	}
	synctest.Wait()
}

func (m *testMember) evaluate() {
	c, now := m.c, time.Now()
	r := &api.Report{Name: m.name, Scope: "shop", TTL: 2 * time.Minute, ClusterAt: now, ClusterFresh: !c.hasNoDCS && !m.isCutOff,
		IsLeader: c.leader == m.name, LeaderUntil: now.Add(2 * time.Minute),
		Verdict: &health.CheckResult{At: now, Leader: c.leader, Findings: slices.Clone(c.findings)}}
	r.Writable, r.Cluster.Leader.Name, r.Lease.Epoch = r.IsLeader, c.leader, c.epoch
	for _, other := range c.members {
		r.Cluster.Members = append(r.Cluster.Members, cluster.Member{Name: other.name, APIURL: "http://" + other.name + "/patroni", Pgregent: "dev"})
		for _, p := range other.problems {
			r.Verdict.Findings = append(r.Verdict.Findings, health.Finding{Problem: p, Member: other.name, Severity: health.SeverityWarning})
		}
	}
	if m.isCutOff {
		r.Verdict.Findings = []health.Finding{warning(problemcode.DCSUnreachable, "")}
	}
	close(m.replaced)
	m.replaced = make(chan struct{})
	r.Replaced, m.report = m.replaced, r
}

func (m *testMember) Report() *api.Report {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	return m.report
}

func (m *testMember) Check(context.Context) (health.CheckResult, error) {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	m.evaluate()
	return *m.report.Verdict, nil
}

func (m *testMember) ReportProblems(_ string, found []problem.Problem) {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	m.problems = found
}

func (m *testMember) post(_ context.Context, address string, body []byte) (string, int, error) {
	u, _ := url.Parse(address)
	m.c.mu.Lock()
	m.c.exchanges++
	peer := m.c.members[u.Host]
	other := testMember{service: peer.service, isCutOff: peer.isCutOff, isOlder: peer.isOlder}
	isCutOff := m.isCutOff || other.isCutOff
	m.c.mu.Unlock()
	switch {
	case other.isOlder:
		return "", http.StatusNotImplemented, nil
	case other.service == nil || isCutOff:
		return "", 0, errors.New("unreachable")
	}
	var offered api.NotificationState
	_ = json.Unmarshal(body, &offered)
	state, err := other.service.Exchange(offered)
	if err != nil {
		return "", http.StatusConflict, nil
	}
	text, _ := json.Marshal(state)
	return string(text), http.StatusOK, nil
}

func (m *testMember) send(ctx context.Context, d api.Destination, body []byte) error {
	m.c.mu.Lock()
	m.c.attempts[d.Name]++
	err := m.c.failing[d.Name]
	if m.isOffline {
		err = errors.New("offline")
	}
	if err == nil {
		var received message
		err = json.Unmarshal(body, &received)
		m.c.received[d.Name] = append(m.c.received[d.Name], received)
	}
	m.c.mu.Unlock()
	if errors.Is(err, context.DeadlineExceeded) {
		select {
		case <-ctx.Done():
		case <-time.After(attemptTimeout):
		}
	}
	return err
}

func warning(code problem.Code, member string) health.Finding {
	return health.Finding{Problem: problem.Problem{Code: code, Cause: "cause", Remedy: "remedy"}, Member: member, Severity: health.SeverityWarning}
}

func with(f health.Finding, severity health.Severity, causedBy problem.Code) health.Finding {
	f.Severity, f.CausedBy = severity, causedBy
	return f
}

var (
	diskLow = warning(problemcode.DiskLow, "c")
	cIsDown = warning(problemcode.MemberUnreachable, "c")
)

func TestOneMessagePerCause(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		note := with(warning(problemcode.NoBackups, ""), health.SeverityOK, "")
		c.find(diskLow, note)
		c.pass(holdTime - time.Second)
		c.find(note)
		c.expect()

		c.find(diskLow)
		first := c.expect("b finding disk_low [c]")
		require.Equal(t, "remedy", first[0].Remedy)
		// The disk of a member that is down is unknown.
		c.find(cIsDown, with(warning(problemcode.FailoverImpossible, ""), health.SeverityWarning, cIsDown.Code))
		require.Equal(t, "failover_impossible", c.expect("b finding member_unreachable [c]")[0].Consequences)
		c.find(warning(problemcode.MemberMissing, "c"))
		c.expect()
		c.find(with(cIsDown, health.SeverityCritical, ""))
		require.Equal(t, health.SeverityCritical, c.expect("b finding member_unreachable [c]")[0].Severity)
		c.find(with(diskLow, health.SeverityWarning, problemcode.DiskFailed), warning(problemcode.DiskFailed, "c"))
		c.expect("b finding disk_failed [c]", "b cleared member_unreachable [c]")
		c.find()
		c.expect("b cleared disk_failed [c]", "b cleared disk_low [c]")

		c.find(warning(problemcode.DiskLow, "a"), diskLow)
		require.NotEqual(t, first[0].ID, c.expect("b finding disk_low [a c]")[0].ID)
	})
}

func TestNewSenderContinues(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.find(diskLow)
		c.expect("b finding disk_low [c]")
		c.change(func() { c.failing["chat"] = errors.New("down") })
		c.find()
		c.pass(holdTime)
		c.members["b"].stop()
		c.change(func() { c.leader, c.failing["chat"] = "", nil })
		c.elect("c")
		c.expect("b cleared disk_low [c]", "c leader_changed c []")
		c.members["b"].start()
		c.expect()
	})
}

func TestRepeatHasSameID(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.members["a"].stop()
		c.members["c"].stop() // It misses the exchange that follows the message.
		c.find(diskLow)
		first := c.expect("b finding disk_low [c]")
		c.members["b"].stop()
		c.elect("c")
		c.members["c"].start()
		require.Equal(t, first[0].ID, c.expect("c leader_changed c []", "c finding disk_low [c]")[1].ID)
	})
}

func TestFailoverBeforeFirstExchange(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		require.NoError(t, c.members["b"].service.Remove(t.Context(), "chat", ""))
		c.members["a"].stop()
		c.members["c"].stop()
		c.add("chat", api.DestinationWebhook)
		c.members["b"].stop()
		c.elect("c")
		c.members["c"].start()
		require.Equal(t, "b", c.expect("c leader_changed c []")[0].PreviousLeader)
	})
}

func TestEachMemberIsProbed(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.pass(2*probeInterval + time.Minute)
		require.EqualValues(t, 2*len(c.members), c.probes.Load())
	})
}

func TestWithoutLeaderAndDCS(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.change(func() { c.hasNoDCS, c.findings = true, []health.Finding{warning(problemcode.DCSUnreachable, "")} })
		c.expect("b finding dcs_unreachable []")
		c.change(func() { c.leader, c.findings = "", append(c.findings, diskLow) })
		c.expect("a finding disk_low [c]")
		c.change(func() { c.hasNoDCS, c.leader, c.findings = false, "b", nil })
		c.expect("b cleared dcs_unreachable []", "b cleared disk_low [c]")
	})
}

func TestPartitionedMember(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		lone := c.members["c"]
		c.change(func() { lone.isCutOff, lone.isOffline, c.findings = true, true, []health.Finding{cIsDown} })
		c.expect("b finding member_unreachable [c]")
		c.change(func() { lone.isCutOff, lone.isOffline, c.findings = false, false, nil })
		c.expect("b cleared member_unreachable [c]")

		c.change(func() { lone.isCutOff = true })
		c.expect("c finding dcs_unreachable []")
		c.change(func() { lone.isCutOff = false })
		c.expect("b cleared dcs_unreachable []")
	})
}

func TestLeaderOfEarlierRelease(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.members["a"].stop()
		c.change(func() { c.members["a"].isOlder = true })
		c.elect("a")
		c.find(diskLow)
		c.expect("b leader_changed a []", "b finding disk_low [c]")
	})
}

func TestRestartOfAllMembers(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.find(diskLow)
		c.expect("b finding disk_low [c]")
		for _, m := range c.members {
			m.stop()
		}
		c.find()
		for _, m := range c.members {
			m.start()
		}
		c.expect("b cleared disk_low [c]")
	})
}

func TestSuspendedLeaderAnnouncesNothing(t *testing.T) {
	now := time.Now()
	l := ledger{Leader: leaderRecord{Revision: 2, Name: "c", Epoch: 2, Since: now}}
	stale := &api.Report{Name: "b", IsLeader: true, LeaderUntil: now.Add(time.Second), TTL: 10 * time.Second}
	stale.Writable, stale.Lease.Epoch = true, 1
	require.Empty(t, new(detector).leaderChange(&l, stale, now))
}

func TestFlappingIsSummarized(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		for range 20 {
			c.find(diskLow)
			c.pass(time.Minute)
			c.find()
			c.pass(time.Minute)
		}
		appeared, cleared := "b finding disk_low [c]", "b cleared disk_low [c]"
		c.expect(appeared, cleared, appeared, cleared, "b flapping disk_low [c]")
		c.pass(flapWindow)
		require.Equal(t, 20, c.expect(cleared)[0].Occurrences)

		for range 4 { // Long incidents are not flapping.
			c.find(diskLow)
			c.pass(flapWindow)
			c.expect(appeared)
			c.find()
			c.expect(cleared)
		}
	})
}

func TestRetriesAreBounded(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.add("hung", api.DestinationWebhook)
		c.change(func() { c.failing["hung"] = context.DeadlineExceeded })
		c.elect("a")
		require.Len(t, c.take("chat"), 1, "another destination is not delayed")
		c.pass(2 * time.Minute)
		c.expect("a finding notification_failed [a]")
		c.pass(messageLifetime + 5*time.Minute)
		c.change(func() {
			require.Less(t, c.attempts["hung"], 70)
			c.attempts["hung"], c.failing["hung"] = 0, nil
		})
		c.pass(10 * time.Minute)
		c.change(func() { require.Zero(t, c.attempts["hung"]) })

		require.NoError(t, c.members["a"].service.Test(t.Context(), "hung"))
		synctest.Wait()
		c.change(func() {})
		c.expect("a cleared notification_failed [a]")
	})
}

func TestRejectedMessageDoesNotBlockLaterOnes(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.change(func() { c.failing["chat"] = errRejected })
		c.elect("a")
		c.change(func() { c.failing["chat"] = nil })
		c.pass(2 * holdTime) // The finding is delivered, and the next evaluation lacks it.
		c.expect("a finding notification_failed [a]", "a cleared notification_failed [a]")
	})
}

//make:ci
func TestOutboxIsBounded(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.change(func() { c.failing["chat"] = errors.New("down") })
		for i := range maxMessages + 10 {
			c.elect([]string{"a", "b"}[i%2])
			c.pass(time.Millisecond)
		}
		c.change(func() { c.failing["chat"] = nil })
		c.pass(2 * time.Second)
		require.Len(t, c.take("chat"), maxMessages)
	})
}

func TestHeartbeatAndQuietTime(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		c.add("uptime", api.DestinationHeartbeat)
		c.change(func() { c.exchanges = 0 })
		c.pass(30 * time.Minute)
		c.change(func() { require.LessOrEqual(t, c.exchanges, 31*3*2, "once a minute with each other member") })
		require.InDelta(t, 30, len(c.take("uptime")), 1)
		c.expect()

		c.find(diskLow)
		c.pass(5 * time.Minute)
		require.Empty(t, c.take("uptime"))

		c.change(func() { c.findings, c.failing["uptime"] = nil, errors.New("down") })
		c.pass(5 * time.Minute)
		c.change(func() { require.Len(t, c.members["b"].problems, 1); c.failing["uptime"] = nil })
		c.pass(2 * time.Minute)
		c.change(func() { require.Empty(t, c.members["b"].problems) })

		for _, name := range []string{"chat", "uptime"} {
			require.NoError(t, c.members["b"].service.Remove(t.Context(), name, ""))
		}
		synctest.Wait()
		c.change(func() { c.exchanges = 0 })
		c.pass(5 * time.Minute)
		c.change(func() { require.Zero(t, c.exchanges, "a cluster without destinations does nothing") })
	})
}

func TestInvalidDestinations(t *testing.T) {
	inCluster(t, func(t *testing.T, c *testCluster) {
		s := c.members["b"].service
		for _, d := range []api.Destination{
			{Name: "https://x.test/s3cret", Kind: api.DestinationWebhook, Target: "https://x.test/"},
			{Name: "x", Kind: "s3cret", Target: "https://x.test/"},
			{Name: "x", Kind: api.DestinationWebhook, Target: "x.test/s3cret"},
			{Name: "x", Kind: api.DestinationWebhook, Target: "https://x.test/s3cret%zz"},
			{Name: "x", Kind: api.DestinationHeartbeat, Target: "file:///s3cret"},
			{Name: "x", Kind: api.DestinationCommand, Target: string(make([]byte, maxTargetSize+1))},
		} {
			err := s.Add(t.Context(), d, "")
			require.ErrorIs(t, err, api.ErrInvalid)
			require.NotContains(t, err.Error(), "s3cret")
		}
		for i := 1; i < maxDestinations; i++ {
			c.add(fmt.Sprint("d", i), api.DestinationWebhook)
		}
		require.ErrorIs(t, s.Add(t.Context(), api.Destination{Name: "x", Kind: api.DestinationCommand}, ""), api.ErrRejected)
		require.ErrorIs(t, s.Remove(t.Context(), "x", ""), api.ErrRejected)
		_, err := s.Exchange(api.NotificationState{Sealed: []byte("not sealed with the cluster's key")})
		require.Error(t, err)
	})
}
