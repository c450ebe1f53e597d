package verdict

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// noticeTimeout is how long check must say OK before the leader is lost. Members report some problems only after 10 s.
	noticeTimeout = 13 * time.Second
	// commitTimeout is how long the application retries a commit.
	commitTimeout = 10 * time.Second
	// recoveryTimeout limits a failover, and the time that a remedy may take to have an effect.
	recoveryTimeout = 40 * time.Second
	// maxOutage limits the write outage of a failover. It usually takes 1.5 s; the rest allows for an overloaded machine.
	maxOutage     = 16500 * time.Millisecond
	checkInterval = 2 * time.Second
	retryInterval = 300 * time.Millisecond
)

// The ways in which a verdict can be wrong.
var (
	errNoCommit       = errors.New("check says OK, but the application cannot commit")
	errNotSurvived    = errors.New("check said OK, but the application or its rows did not survive the loss of the leader")
	errOutageTooLong  = errors.New("check said OK, but writes stopped for too long")
	errWorseSuccessor = errors.New("check said OK, but the next leader does not archive WAL or does not survive a crash")
	errNotNamed       = errors.New("no finding names what to repair or prints a command")
	errCommandFailed  = errors.New("a printed command fails")
	errNotCleared     = errors.New("check does not say OK after its remedy")
)

// condition is a fault, a misconfiguration or a harmless event. It does not say which verdict is expected.
type condition struct {
	name   string
	deep   bool // files are damaged, so check runs with --deep
	inject step
	// names is a case-insensitive regular expression for the thing to repair. If it is empty, only a printed command or
	// pgregent itself can clear a finding.
	names string
	// repair undoes inject. It stands in for a remedy in prose if the finding matches names. Otherwise it runs only after
	// the judgment, so that the cluster can be reused.
	repair step
	// accepted is passed to --ignore, to test the failover in a state that an operator may choose to keep.
	accepted string
	// delay is added to maxOutage if the accepted state is known to delay a failover.
	delay time.Duration
}

// sharedTestbed lets one condition after another use the same cluster, for as long as it can be reset.
type sharedTestbed struct{ b *testbed }

func (s *sharedTestbed) discard(t *testing.T) {
	if s.b != nil {
		s.b.destroy(t)
		s.b = nil
	}
}

// try injects a condition and calls judge, which fails the test if the reports on it are wrong.
func (s *sharedTestbed) try(t *testing.T, c condition, judge func(*testbed)) {
	reusable := false
	defer func() {
		if !reusable {
			s.discard(t)
		}
	}()
	if s.b == nil {
		s.b = newTestbed(t)
		s.b.create(t)
	}
	s.b.begin(t, c)
	require.NoError(t, c.inject(s.b), "inject the condition")
	judge(s.b)
	if err := s.b.reset(); err != nil {
		t.Logf("the cluster cannot be reused: %v", err)
		return
	}
	reusable = true
}

func TestVerdict(t *testing.T) {
	testbeds := sharedTestbed{}
	defer testbeds.discard(t)
	try := func(t *testing.T, c condition) {
		testbeds.try(t, c, func(b *testbed) { require.NoError(t, b.judge()) })
	}
	group := func(name string, conditions []condition) {
		t.Run(name, func(t *testing.T) {
			for _, c := range conditions {
				t.Run(c.name, func(t *testing.T) { try(t, c) })
			}
		})
	}
	group("independent", independent)
	group("documented", documented)
}

// judge returns an error if the verdict on the injected condition is wrong.
func (b *testbed) judge() error {
	operator := newOperator(b)
	began := time.Now()
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for ; ; <-tick.C {
		r := b.check()
		if !r.ok() {
			if err := operator.respond(r); err != nil {
				return err
			}
			continue
		}
		if err := operator.failedCommands(); err != nil {
			return err
		}
		if err := retry(commitTimeout, retryInterval, b.commitEverywhere); err != nil {
			if b.check().ok() {
				return fmt.Errorf("%w: %w", errNoCommit, err)
			}
			if time.Since(began) > 3*recoveryTimeout {
				return fmt.Errorf("%w, and the verdict alternates: %w", errNoCommit, err)
			}
			continue // The condition may have taken effect after the first check.
		}
		if b.repaired {
			return nil
		}
		// The condition may still be present, even if a finding has cleared by itself or after a printed command.
		if time.Since(began) > noticeTimeout {
			return b.loseLeader()
		}
	}
}

// loseLeader kills the leader at the worst moment, verifies the application's data on its successor, and checks the
// length of the outage.
func (b *testbed) loseLeader() error {
	// The replication connections fail one after the other, and the application commits after each. This favors the
	// standby that conditions affect, and exposes a commit that is acknowledged before it has been replicated.
	for _, m := range append(otherStandby(b), b.firstLeader, b.standbys[0]) {
		if m != b.leader {
			b.suspendWALSender(m)
			_ = b.commit("shop", time.Second) // It is right for this commit to wait.
		}
	}
	b.t.Logf("killing the leader, %s", b.leader.Name)
	b.leader.Kill()
	killedAt := time.Now()
	err := retry(recoveryTimeout, retryInterval, b.commitEverywhere)
	outage := time.Since(killedAt).Round(100 * time.Millisecond)
	if err == nil {
		err = retry(commitTimeout, time.Second, b.verifyRows)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errNotSurvived, err)
	}
	b.t.Logf("writes stopped for %v", outage)
	if limit := maxOutage + b.condition.delay; outage > limit {
		return fmt.Errorf("%w: %v instead of at most %v", errOutageTooLong, outage, limit)
	}
	return b.trySuccessor()
}

// trySuccessor tests what a standby does not need before its promotion or its next start.
func (b *testbed) trySuccessor() error {
	b.check() // The leader has changed.
	b.t.Logf("testing the archiver of %s, and crashing its PostgreSQL", b.leader.Name)
	err := steps(switchWAL, awaitTrue(leader, "NOT EXISTS (SELECT FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready')"),
		crash(leader, "checkpointer"), eventually((*testbed).commitEverywhere))(b)
	if err != nil {
		return fmt.Errorf("%w: %w", errWorseSuccessor, err)
	}
	return nil
}

// retry calls f until it succeeds or the timeout expires, and returns its last error.
func retry(timeout, interval time.Duration, f func() error) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for began := time.Now(); ; <-tick.C {
		if err := f(); err == nil || time.Since(began) > timeout {
			return err
		}
	}
}
