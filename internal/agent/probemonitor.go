package agent

import (
	"context"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/api"
)

const (
	probeRepeatTimeout = 10 * time.Second
	probeMinBackoff    = time.Second
	probeMaxBackoff    = 30 * time.Second
)

// criticalProbes lists the probes whose failure can be a critical finding. Other failures are not remembered: an operator
// may accept a warning for good, and the probes would then be repeated forever.
var criticalProbes = []feature.ProbeKind{feature.ProbeCommit, feature.ProbeLogin, feature.ProbeWritable, api.ProbeState, api.ProbeRoute}

// probeFunc runs a member's probes outside the host. A repeated run omits the commit and the connections to other members.
type probeFunc func(ctx context.Context, repeated bool) []feature.ProbeResult

// probeMonitor publishes the probes that have failed, so that the periodic health evaluation includes them, and repeats
// the probes until they pass. It does nothing while none has failed. No decision depends on it.
//
// The probe that commits a transaction runs only on an operator's request, and no observation proves that it would
// succeed. Its failure therefore stands until the next request, or until PostgreSQL restarts or changes its role.
type probeMonitor struct {
	host   sched.Host
	report *report

	failed       []feature.ProbeResult
	server       postmasterRun // the server on which those probes failed
	backoff      time.Duration
	dueAt        time.Duration
	requested    bool               // a request is being served
	cancelRepeat context.CancelFunc // nil unless a repetition is running
}

// postmasterRun identifies one run of PostgreSQL in one role.
type postmasterRun struct {
	startedAt int64
	isLeader  bool
}

func postmasterRunOf(r *api.Report) postmasterRun {
	return postmasterRun{startedAt: r.Server.PostmasterStart.UnixMicro(), isLeader: r.Cluster.Leader.Name == r.Name}
}

// runOnRequest runs all probes. It cancels a repetition, which would use up the time of the request.
func (m *probeMonitor) runOnRequest(ctx context.Context, probe probeFunc) []feature.ProbeResult {
	m.requested = true
	defer func() { m.requested = false }()
	if m.cancelRepeat != nil {
		m.cancelRepeat()
	}
	if !m.host.Await(ctx, sched.NoTimeout, func() bool { return m.cancelRepeat == nil }) {
		return untestedProbeResults(feature.ProbeUnknown, "an earlier probe has not returned", "run `pgregent check` again")
	}
	m.backoff = probeMinBackoff
	return m.run(ctx, probe, false)
}

// retryFailedIfDue runs the probes again in the background if one has failed and the backoff has elapsed.
func (m *probeMonitor) retryFailedIfDue(ctx context.Context, probe probeFunc) {
	canPass := slices.ContainsFunc(m.failed, func(r feature.ProbeResult) bool { return r.Kind != feature.ProbeCommit })
	isDue := canPass && m.host.Now() >= m.dueAt
	isProbing := m.requested || m.cancelRepeat != nil
	isBusy := isProbing || m.report.Load().Task != "" // A new session could delay a shutdown.
	if !isDue || isBusy {
		return
	}
	ctx, m.cancelRepeat = m.host.WithTimeout(ctx, probeRepeatTimeout)
	m.backoff = min(2*m.backoff, probeMaxBackoff)
	m.host.Go(func() {
		m.run(ctx, probe, true)
		m.cancelRepeat()
		m.cancelRepeat = nil
	})
}

func (m *probeMonitor) run(ctx context.Context, probe probeFunc, repeated bool) (results []feature.ProbeResult) {
	server := postmasterRunOf(m.report.Load())
	err := sched.CallErr(m.host, func() error {
		return sched.RecoverPanic(func() error { results = probe(ctx, repeated); return nil })
	})
	if err != nil {
		results = untestedProbeResults(feature.ProbeUnknown, err.Error(), "report this defect of the controller")
	}
	if ctx.Err() != context.Canceled { // A probe that was interrupted fails without a cause.
		m.recordFailures(results, server)
	}
	return results
}

// recordFailures replaces the failures with those of a run. It keeps the earlier ones that the run could not test.
func (m *probeMonitor) recordFailures(results []feature.ProbeResult, server postmasterRun) {
	var failed []feature.ProbeResult
	for _, r := range results {
		if r.Outcome != feature.ProbeFailed || !slices.Contains(criticalProbes, r.Kind) {
			continue
		}
		if r.Kind == feature.ProbeCommit {
			r.Error += "; this was at " + m.host.Date().UTC().Format(time.RFC3339) + "; run `pgregent check` to try again"
		}
		failed = append(failed, r)
	}
	for _, old := range m.failed {
		isObsolete := old.Kind == feature.ProbeCommit && server != m.server
		if !isObsolete && !supersedesProbeFailure(old, results) {
			failed = append(failed, old)
		}
	}
	m.failed = failed
	m.server = server
	m.dueAt = m.host.Now() + m.backoff
	m.report.update(m.fillReport)
}

// supersedesProbeFailure reports whether results replace the earlier failure old. A probe is also missing from results
// if its target no longer exists. A missing probe therefore clears the failure, unless it is the commit probe or the
// login that it needs was not tested.
func supersedesProbeFailure(old feature.ProbeResult, results []feature.ProbeResult) bool {
	isComplete := old.Kind != feature.ProbeCommit
	for _, r := range results {
		if r.Kind == old.Kind && r.Target == old.Target {
			return r.Outcome != feature.ProbeUnknown
		}
		coversTarget := r.Target == "" || r.Target == old.Target
		isUntestedLogin := r.Kind == feature.ProbeLogin && r.Outcome == feature.ProbeUnknown
		if coversTarget && isUntestedLogin {
			isComplete = false
		}
	}
	return isComplete
}

// fillReport adds the failed probes to r. After PostgreSQL has restarted or changed its role, they are omitted until
// they have failed again.
func (m *probeMonitor) fillReport(r *api.Report) {
	r.FailedProbes = nil
	if postmasterRunOf(r) == m.server {
		r.FailedProbes = m.failed
	}
}
