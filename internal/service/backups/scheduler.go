package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

const (
	// The leader reads the repository every observeInterval while WAL is archived, and otherwise every idleObserveInterval.
	observeInterval     = time.Minute
	idleObserveInterval = 5 * time.Minute
	// republishInterval is the longest time for which the status in the DCS keeps its ObservedAt.
	republishInterval = 10 * time.Minute
	// maxPublishedEntries limits each list of the status in the DCS.
	maxPublishedEntries = 30

	// backlogTimeout is how long a new leader may take to archive the WAL of its predecessor before that counts as a gap.
	backlogTimeout = time.Minute

	// archiverStallTimeout is how long a segment may wait for the archiver before the leader looks for the cause.
	archiverStallTimeout = 5 * time.Second
	// minListingTimeout is how long the listing of a repository may take before the status says that it does not respond. A
	// repository that was slow the last time gets longer.
	minListingTimeout = 10 * time.Second

	minObserveBackoff            = time.Second
	minJobBackoff, maxJobBackoff = 15 * time.Second, time.Hour
	// minJobTimeout is the timeout of a job, unless full backups are further apart.
	minJobTimeout = 24 * time.Hour
)

// scheduler observes the repository and runs the jobs for one term.
//
// Jobs run one at a time, except that a backup may start during a restore test, which can take longer than the backup interval. An
// expiry waits for both, because it could remove what they read.
type scheduler struct {
	access
	term      term
	localTest testFunc

	backupRequests chan request
	otherRequests  chan request
	refreshes      chan refreshRequest
	stopped        chan struct{} // closed when run has returned
	published      atomic.Pointer[backup.Status]
	progress       sync.Map // the current step of each running job, by its kind
	// listingOverdueAt is nil unless the repository is being listed.
	listingOverdueAt atomic.Pointer[time.Time]

	// Only run uses the remaining fields. A job may also read surveyor, which does not change once it is set.
	surveyor   *surveyor
	isAttached bool
	startedAt  time.Time

	inventory    *inventory // of the last observation that has read the catalog, or nil
	observedAt   time.Time
	observeErr   error // why the last observation has failed or is incomplete
	writeErr     error // why it could not write to a repository that it has read
	isComplete   bool  // the last observation has read the catalog
	trigger      trigger
	attemptedAt  time.Time
	observeRetry backoff
	listingTime  time.Duration // of the last listing of everything that has succeeded
	extent       listing       // of the last listing that has succeeded

	inventoryStatus backup.Status // the result of inventory.status, which reads the whole catalog

	memberErrors map[string]string // as of the last request for a refresh

	// The archiver has had work, and has stayed at archived, since archivedAt.
	archived   wal.LSN
	archivedAt time.Time

	running    *runningJob // a backup or an expiry, or nil
	testing    *runningJob // a restore test, or nil
	jobRetries map[backup.JobKind]*backoff
	failures   []backup.Job // the last failure of each kind that has not succeeded since, oldest first
	stored     backup.Status
	storedAt   time.Time
	storeRetry backoff

	postponedExpiry     *backup.Postponement // nil unless an expiry waits for a restore
	hasExpiredWhileFull bool                 // an expiry has run since the repository became full
}

// request is an operator's request for a job.
type request struct {
	due
	outcome chan outcome // buffered
}

// refreshRequest asks for an observation.
type refreshRequest struct {
	retry bool // forget the failures of jobs
	done  chan struct{}
}

type outcome struct {
	api.BackupJobResult
	err error
}

type runningJob struct {
	backup.Job
	finished  chan outcome
	requester chan outcome // nil for a scheduled job
	cancel    context.CancelFunc
	// obsoleteBecause says why the job was abandoned, so that its failure means nothing. It is empty otherwise.
	obsoleteBecause string
}

// done returns the channel for the job's outcome, or nil if j is nil.
func (j *runningJob) done() <-chan outcome {
	if j == nil {
		return nil
	}
	return j.finished
}

// abandon cancels the job, unless j is nil.
func (j *runningJob) abandon(because string) {
	if j != nil {
		j.obsoleteBecause = because
		j.cancel()
	}
}

// backoff spaces out the attempts after a failure. The zero value allows one at once.
type backoff struct {
	delay time.Duration
	until time.Time
}

func (b *backoff) fail(shortest, longest time.Duration) {
	b.delay = min(max(2*b.delay, shortest), longest)
	b.until = time.Now().Add(b.delay)
}

func (b *backoff) isOver() bool { return !time.Now().Before(b.until) }

func newScheduler(a access, t term, localTest testFunc) *scheduler {
	s := &scheduler{access: a, term: t, localTest: localTest, startedAt: time.Now(),
		backupRequests: make(chan request), otherRequests: make(chan request),
		refreshes: make(chan refreshRequest), stopped: make(chan struct{})}
	s.forgetFailures()
	// Until the first observation, the predecessor's status is the best there is. It is only displayed.
	s.stored = a.Member.Report().Cluster.Backups.Status
	s.stored.Running = nil
	s.published.Store(new(s.stored.AsUnconfirmed()))
	return s
}

func (s *scheduler) forgetFailures() {
	s.failures = nil
	s.jobRetries = map[backup.JobKind]*backoff{backup.JobBackup: {}, backup.JobExpiry: {}, backup.JobTest: {}}
}

func (s *scheduler) refresh(ctx context.Context, retry bool) {
	done := make(chan struct{})
	select {
	case s.refreshes <- refreshRequest{retry: retry, done: done}:
	case <-s.stopped:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-s.stopped:
	case <-ctx.Done():
	}
}

func (s *scheduler) request(ctx context.Context, job due) (api.BackupJobResult, error) {
	r := request{due: job, outcome: make(chan outcome, 1)}
	requests := s.otherRequests
	if job.kind == backup.JobBackup {
		requests = s.backupRequests
	}
	select {
	case requests <- r:
	case <-s.stopped:
		return api.BackupJobResult{}, errNotPrimary
	case <-ctx.Done():
		return api.BackupJobResult{}, ctx.Err()
	}
	select {
	case o := <-r.outcome: // The scheduler responds to every request that it has received, even when it stops.
		return o.BackupJobResult, o.err
	case <-ctx.Done():
		return api.BackupJobResult{}, ctx.Err()
	}
}

// run returns when ctx is done and the running jobs have ended.
func (s *scheduler) run(ctx context.Context) {
	defer close(s.stopped)
	defer s.close(ctx)
	tick := time.Tick(time.Second)
	for ctx.Err() == nil {
		s.trackArchiver()
		if s.isObservationDue() {
			s.observe(ctx, listNew)
		}
		if s.running == nil {
			s.startNextJob(ctx)
		}
		s.publish(ctx)

		backupRequests, otherRequests := s.acceptedRequests()
		select {
		case <-ctx.Done():
		case <-tick:
		case r := <-s.refreshes:
			if r.retry {
				s.forgetFailures()
			}
			if r.retry || time.Since(s.attemptedAt) > time.Second { // A reader must not keep the repository busy.
				s.observe(ctx, s.extentForReader())
				s.memberErrors = s.findMemberErrors(ctx)
				s.publish(ctx)
			}
			close(r.done)
		case r := <-backupRequests:
			s.startRequestedJob(ctx, r)
		case r := <-otherRequests:
			s.startRequestedJob(ctx, r)
		case o := <-s.running.done():
			s.finishJob(ctx, s.running, o)
		case o := <-s.testing.done():
			s.finishJob(ctx, s.testing, o)
		}
	}
}

// acceptedRequests returns the channels of the requests whose jobs could start now, and nil for the others.
func (s *scheduler) acceptedRequests() (backups, others <-chan request) {
	switch {
	case s.running != nil:
		return nil, nil
	case s.testing != nil:
		return s.backupRequests, nil
	}
	return s.backupRequests, s.otherRequests
}

func (s *scheduler) close(ctx context.Context) {
	for _, job := range []*runningJob{s.running, s.testing} {
		if job != nil {
			s.finishJob(ctx, job, <-job.finished)
		}
	}
	if s.surveyor != nil {
		_ = s.surveyor.repo.Close()
	}
}

// settings returns the current settings, or false if they are no longer those of the term, which is then about to end.
func (s *scheduler) settings() (protected.Settings, bool) {
	settings, _ := s.Settings.Current()
	return settings, s.term.whyOver(s.Member.Report(), settings) == nil
}

// whyWaiting returns why no job can start, or nil.
func (s *scheduler) whyWaiting() error {
	switch r := s.Member.Report(); {
	case s.term.takenOver:
		return errTakenOver
	case s.term.readOnly:
		return errReadOnly
	case r.Cluster.RollingRestart.Active() && !r.Cluster.RollingRestart.ScheduledAt.After(time.Now()):
		return refuse("a rolling restart is in progress")
	case !s.trigger.isArchiving:
		return errNoArchiver
	}
	return nil
}

func (s *scheduler) startNextJob(ctx context.Context) {
	backupRequests, otherRequests := s.acceptedRequests()
	select { // Frequent scheduled jobs must not starve an operator's.
	case r := <-backupRequests:
		s.startRequestedJob(ctx, r)
		return
	case r := <-otherRequests:
		s.startRequestedJob(ctx, r)
		return
	default:
	}
	settings, ok := s.settings()
	if !ok || !s.isComplete || s.trigger != s.currentTrigger() || s.trigger.hasBacklog || s.whyWaiting() != nil {
		return
	}
	// With newer settings in the manifest, this member's retention period may be one that has since been extended.
	isInDoubt := s.observeErr != nil || s.inventory.manifest.Settings.Generation > settings.Generation
	jobs := s.inventory.schedule(settings.Backups.Policy.WithDefaults())
	if !slices.ContainsFunc(jobs, func(job due) bool { return job.kind == backup.JobExpiry }) {
		s.postponedExpiry = nil
		// No later expiry would clear the failure.
		s.failures = slices.DeleteFunc(s.failures, func(j backup.Job) bool { return j.Kind == backup.JobExpiry })
		// The files of a backup that a failover has interrupted may be what fills the repository.
		if errors.Is(s.writeErr, backup.ErrFull) && !s.hasExpiredWhileFull {
			jobs = []due{{kind: backup.JobExpiry, reason: "the repository is full"}}
		}
	}
	for _, job := range jobs {
		if isDue := !job.at.After(time.Now()) && s.jobRetries[job.kind].isOver(); !isDue {
			continue
		}
		if job.kind != backup.JobBackup && s.testing != nil {
			continue
		}
		if job.kind != backup.JobExpiry && s.writeErr != nil {
			continue
		}
		if job.kind == backup.JobExpiry && (isInDoubt || s.postponeExpiry(ctx, settings)) {
			continue
		}
		// The repository may have changed since the observation, for example while a job failed again and again.
		if extent := extentFor(job.kind); time.Since(s.observedAt) > 10*time.Second || s.extent < extent {
			s.observe(ctx, extent)
			return
		}
		s.startJob(ctx, settings, job, nil)
		return
	}
}

func (s *scheduler) startRequestedJob(ctx context.Context, r request) {
	s.observe(ctx, max(extentFor(r.kind), s.extentForReader()))
	settings, ok := s.settings()
	err := s.whyWaiting()
	switch {
	case !ok:
		err = errNotPrimary
	case !s.isComplete:
		err = s.observeErr
	case err != nil:
	case r.kind == backup.JobExpiry:
		err = s.prepareExpiry(ctx, settings, &r.due)
	default:
		err = s.writeErr
	}
	if err != nil {
		r.outcome <- outcome{err: err}
		return
	}
	r.full = r.full || s.inventory.needsFullBackup()
	s.startJob(ctx, settings, r.due, r.outcome)
}

func (s *scheduler) startJob(ctx context.Context, settings protected.Settings, next due, requester chan outcome) {
	ctx, cancel := context.WithTimeout(ctx, max(minJobTimeout, settings.Backups.Policy.WithDefaults().FullInterval))
	running := &runningJob{finished: make(chan outcome, 1), requester: requester, cancel: cancel,
		Job: backup.Job{Kind: next.kind, Member: s.Member.Report().Name, Reason: next.reason, StartedAt: time.Now()}}
	if next.kind == backup.JobTest {
		s.testing = running
	} else {
		s.running = running
	}
	s.hasExpiredWhileFull = next.kind == backup.JobExpiry && s.writeErr != nil
	s.progress.Delete(next.kind)
	s.Log.Info("backup job started", "job", next.kind, "reason", next.reason)
	j := job{access: s.access, due: next, settings: settings, inventory: s.inventory, surveyor: s.surveyor, localTest: s.localTest,
		progress: func(step string) { s.progress.Store(next.kind, step) }}
	go func() {
		defer cancel()
		running.finished <- j.run(ctx)
	}()
}

func (s *scheduler) finishJob(ctx context.Context, job *runningJob, o outcome) {
	if job == s.testing {
		s.testing = nil
	} else {
		s.running = nil
	}
	if job.requester != nil {
		defer func() { job.requester <- o }()
	}
	if ctx.Err() != nil && o.err != nil {
		s.Log.Info("backup job canceled", "job", job.Kind, "reason", context.Cause(ctx))
		o.err = fmt.Errorf("the %s was canceled, because %w", job.Kind, context.Cause(ctx))
		return
	}
	if job.obsoleteBecause != "" {
		o.err = fmt.Errorf("the %s was canceled, because %s", job.Kind, job.obsoleteBecause)
		return
	}
	s.failures = slices.DeleteFunc(s.failures, func(j backup.Job) bool { return j.Kind == job.Kind })
	retry := s.jobRetries[job.Kind]
	if o.err == nil {
		s.Log.Info("backup job finished", "job", job.Kind, "duration", time.Since(job.StartedAt).Round(time.Millisecond))
	} else {
		s.Log.Warn("backup job failed", "job", job.Kind, "error", o.err)
		job.Error = o.err.Error()
		s.failures = append(s.failures, job.Job)
	}
	if ctx.Err() != nil {
		return
	}
	s.observe(ctx, extentFor(job.Kind))
	// A job that succeeds without effect must not be repeated at once either.
	if o.err != nil || s.isStillDue(job) {
		retry.fail(minJobBackoff, maxJobBackoff)
	} else {
		*retry = backoff{}
	}
	s.publish(ctx)
}

func (s *scheduler) isStillDue(job *runningJob) bool {
	settings, ok := s.settings()
	return ok && s.isComplete && slices.ContainsFunc(s.inventory.schedule(settings.Backups.Policy.WithDefaults()), func(next due) bool {
		return next.kind == job.Kind && next.reason == job.Reason && next.at.IsZero()
	})
}
