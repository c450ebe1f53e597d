package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/backup"
)

const (
	backupPollInterval = 500 * time.Millisecond
	// backupRequestTimeout exceeds the member's own limit for a request that runs no job.
	backupRequestTimeout = 5 * time.Minute
	// backupJobTimeout is only a last resort, because the leader limits its jobs.
	backupJobTimeout = 30 * 24 * time.Hour
	// waitReportInterval is the longest time without a progress message.
	waitReportInterval = 15 * time.Second
	// newLeaderTimeout is how long a request is repeated while the leader says that it is not the primary yet.
	newLeaderTimeout = 15 * time.Second
)

// Backups returns the state of the cluster's backups. The leader reads the repository for it, for at most 15 seconds. If the
// leader does not respond, the result is the one that it last stored in the DCS, which has only the latest backups; see
// [backup.Status.Unconfirmed]. The field Repository is empty if backups are not enabled.
//
// Experimental.
func (c *Client) Backups(ctx context.Context) (backup.Status, error) {
	s, err := c.readStateUnlessMoved(ctx)
	if err != nil {
		return backup.Status{}, err
	}
	var status backup.Status
	err = c.callBackups(ctx, s.Cluster, http.MethodGet, api.BackupsPath+"?fresh", nil, &status, time.Minute)
	if errors.Is(err, ErrUnavailable) && ctx.Err() == nil && s.Backups.Present {
		status = s.Backups.AsUnconfirmed()
		status.Running = nil
		status.RepositoryError = err.Error()
		return status, nil
	}
	return status, err
}

// BackupKey returns the key of the cluster's repository, which from then on counts as stored outside the cluster. It needs the
// admin role. The error wraps [ErrRejected] if the cluster has no encrypted repository.
//
// Experimental.
func (c *Client) BackupKey(ctx context.Context) (string, error) {
	var response api.BackupKey
	err := c.callBackupsOnAnyMember(ctx, http.MethodPost, api.BackupKeyPath, struct{}{}, &response)
	return response.Key, err
}

// FormerBackupKeys returns the URLs and the keys of the encrypted repositories that the cluster has left, by
// [Client.DisableBackups] or by a move, oldest first. It needs the admin role.
//
// Experimental.
func (c *Client) FormerBackupKeys(ctx context.Context) ([]backup.Location, error) {
	var response api.BackupKey
	err := c.callBackupsOnAnyMember(ctx, http.MethodPost, api.BackupKeyPath+"?former", struct{}{}, &response)
	return response.Former, err
}

// SetBackupPolicy changes when backups are taken and how long they are kept, and returns the new policy with its defaults. It
// needs the admin role. The backups that a shorter retention period does not need expire as soon as no other job runs.
//
// Experimental.
func (c *Client) SetBackupPolicy(ctx context.Context, change backup.PolicyChange) (policy backup.Policy, err error) {
	err = c.callBackupsOnAnyMember(ctx, http.MethodPatch, api.BackupsPath, change, &policy)
	return policy, err
}

// PlanSetBackupPolicy returns what [Client.SetBackupPolicy] would do. It has a warning if backups may expire.
//
// Experimental.
func (c *Client) PlanSetBackupPolicy(ctx context.Context, change backup.PolicyChange) (Plan, error) {
	var status backup.Status
	if err := c.callBackupsOnAnyMember(ctx, http.MethodGet, api.BackupsPath, nil, &status); err != nil {
		return Plan{}, err
	}
	if status.Repository == "" {
		return Plan{}, newError(ErrRejected, "backups are not enabled; run `pgregent backup enable REPOSITORY`")
	}
	policy := change.Apply(status.Policy)
	if err := policy.Validate(); err != nil {
		return Plan{}, newError(ErrInvalid, "%w", err)
	}
	var plan Plan
	if policy = policy.WithDefaults(); policy != status.Policy {
		plan.Steps = []string{"change the policy of the backups"}
	}
	if policy.Retention < status.Policy.Retention {
		plan.Warnings = []string{"the backups that the shorter retention period does not need are removed as soon as no other job runs"}
	}
	return plan, nil
}

// DisableBackups ends archiving and backups. The repository stays as it is, and [Client.FormerBackupKeys] returns its key,
// except in a restored cluster that has never written to it.
// archive_mode is turned off at each member's next restart, and WAL is discarded until then. It needs the admin role, and does
// nothing if backups are not enabled.
//
// Experimental.
func (c *Client) DisableBackups(ctx context.Context) error {
	return c.callBackupsOnAnyMember(ctx, http.MethodDelete, api.BackupsPath, nil, nil)
}

// PlanDisableBackups returns what [Client.DisableBackups] would do.
//
// Experimental.
func (c *Client) PlanDisableBackups(ctx context.Context) (Plan, error) {
	var status backup.Status
	if err := c.callBackupsOnAnyMember(ctx, http.MethodGet, api.BackupsPath, nil, &status); err != nil || status.Repository == "" {
		return Plan{}, err
	}
	s, err := c.readStateUnlessMoved(ctx)
	if err != nil {
		return Plan{}, err
	}
	if s.Restore.Active() {
		return Plan{}, api.ErrRepositoryInUse
	}
	return Plan{Steps: []string{"stop archiving and taking backups, and leave " + status.Repository + " as it is"},
		Warnings: []string{"commits from now on cannot be restored, nor earlier ones if archiving fails"}}, nil
}

// BackupOptions configures [Client.RunBackup].
//
// Experimental.
type BackupOptions struct {
	// Full requests a backup that depends on no other. Otherwise it is differential if a usable full backup exists.
	Full     bool
	Progress ProgressFunc
}

// RunBackup has the leader take a backup after the job in progress, and returns it. It needs the admin role. If ctx is done
// first, the error wraps [ErrOutcomeUnknown], and a backup that has begun continues.
//
// Experimental.
func (c *Client) RunBackup(ctx context.Context, o BackupOptions) (backup.Backup, error) {
	result, err := c.runBackupJob(ctx, api.BackupJobRequest{Kind: backup.JobBackup, Full: o.Full}, o.Progress)
	b := *cmp.Or(result.Backup, &backup.Backup{})
	if b.HasBadPages {
		err = newError(ErrFailed, "backup %s is not usable, because the database has pages with a wrong checksum; "+
			"run `pgregent check --deep`", b.Label)
	}
	return b, err
}

// RunRestoreTest has a member verify the repository, restore the newest backup to the end of the archive, and check the result.
// It needs the admin role. A test that has failed is not an error: see [backup.Test.Failures]. If ctx is done first, the error
// wraps [ErrOutcomeUnknown], and a test that has begun continues.
//
// Experimental.
func (c *Client) RunRestoreTest(ctx context.Context, progress ProgressFunc) (backup.Test, error) {
	result, err := c.runBackupJob(ctx, api.BackupJobRequest{Kind: backup.JobTest}, progress)
	return *cmp.Or(result.Test, &backup.Test{}), err
}

// ExpireBackupsOptions configures [Client.ExpireBackups].
//
// Experimental.
type ExpireBackupsOptions struct {
	// Oldest removes the oldest full backup and its dependents, even if the retention period needs them.
	Oldest   bool
	Progress ProgressFunc
}

// ExpireBackups has the leader remove the backups and the WAL that the retention period does not need, and the remains of failed
// backups. It returns the labels of the removed backups. It needs the admin role, but no free space in the repository. The error
// wraps [ErrRejected] if no usable backup would remain, or if a restore may be reading the repository.
//
// Experimental.
func (c *Client) ExpireBackups(ctx context.Context, o ExpireBackupsOptions) ([]string, error) {
	result, err := c.runBackupJob(ctx, api.BackupJobRequest{Kind: backup.JobExpiry, Oldest: o.Oldest}, o.Progress)
	return result.Expired, err
}

func (c *Client) runBackupJob(ctx context.Context, q api.BackupJobRequest, progress ProgressFunc) (api.BackupJobResult, error) {
	var result api.BackupJobResult
	reporter := jobReporter{progress: progress, reportedAt: time.Now()}
	readStatus := func(ctx context.Context) (backup.Status, error) {
		status, err := c.leaderBackupStatus(ctx)
		if isTesting := status.Running != nil && status.Running.Kind == backup.JobTest; isTesting && q.Kind == backup.JobBackup {
			status.Running = nil // A backup does not wait for it.
		}
		return status, err
	}
	if progress != nil {
		brief, cancel := context.WithTimeout(ctx, time.Second) // The request itself reports a leader that does not respond.
		before, _ := readStatus(brief)
		cancel()
		reporter.reportEarlierJob(before)
	}
	done := make(chan error, 1)
	go func() {
		done <- c.callBackupLeader(ctx, http.MethodPost, api.BackupJobsPath, q, &result, backupJobTimeout)
	}()
	tick := time.Tick(backupPollInterval)
	for {
		select {
		case err := <-done:
			if r, ok := errors.AsType[*ResponseError](err); ok && r.StatusCode == http.StatusServiceUnavailable {
				r.class = ErrFailed
			}
			return result, err
		case <-tick:
			if status, err := readStatus(ctx); err == nil {
				reporter.report(status)
			}
			reporter.reportWait("the leader to read the repository, for at most 5 minutes")
		}
	}
}

// jobReporter reports the beginning of each job, and its progress at most every few seconds.
type jobReporter struct {
	progress   ProgressFunc
	running    *backup.Job
	fault      string // what is wrong with the repository, which may be why nothing happens
	last       backup.Job
	reportedAt time.Time
}

func (r *jobReporter) report(status backup.Status) {
	job := status.Running
	if r.running, r.fault = job, status.RepositoryError; job == nil {
		return
	}
	if !job.StartedAt.Equal(r.last.StartedAt) {
		r.progress.report(Progress{Member: job.Member, Message: string(job.Kind) + " started: " + job.Reason})
		r.last, r.reportedAt = backup.Job{StartedAt: job.StartedAt}, time.Now()
	}
	isNew := job.Progress != "" && job.Progress != r.last.Progress
	if isNew && (r.last.Progress == "" || time.Since(r.reportedAt) > 3*time.Second) {
		r.progress.report(Progress{Member: job.Member, Message: job.Progress})
		r.last, r.reportedAt = *job, time.Now()
	}
}

// reportEarlierJob says at once that the caller waits for the job in status, if there is one. Its beginning is then not reported.
func (r *jobReporter) reportEarlierJob(status backup.Status) {
	if job := status.Running; job != nil {
		r.running, r.fault = job, status.RepositoryError
		r.last, r.reportedAt = backup.Job{StartedAt: job.StartedAt}, time.Time{}
		r.reportWait("")
	}
}

// reportWait says what the caller waits for, if nothing has been reported for a while. That is the running job, or else what.
func (r *jobReporter) reportWait(what string) {
	if time.Since(r.reportedAt) < waitReportInterval {
		return
	}
	if job := r.running; job != nil {
		what = fmt.Sprintf("the %s on %s, which began %v ago", job.Kind, job.Member, time.Since(job.StartedAt).Round(time.Second))
		if r.fault != "" {
			what += "; " + r.fault
		}
	}
	r.progress.reportStep("waiting for " + what)
	r.reportedAt = time.Now()
}

// leaderBackupStatus returns what the leader knows without reading the repository.
func (c *Client) leaderBackupStatus(ctx context.Context) (status backup.Status, err error) {
	err = c.callBackupLeader(ctx, http.MethodGet, api.BackupsPath, nil, &status, memberTimeout)
	return status, err
}

// callBackupLeader sends a request to the leader. It waits briefly for one that is still being promoted.
func (c *Client) callBackupLeader(ctx context.Context, method, path string, body, result any, timeout time.Duration) error {
	deadline := time.Now().Add(newLeaderTimeout)
	for {
		s, err := c.readStateUnlessMoved(ctx)
		if err != nil {
			return err
		}
		err = c.callBackups(ctx, s.Cluster, method, path, body, result, timeout)
		if r, ok := errors.AsType[*ResponseError](err); !ok || r.StatusCode != http.StatusConflict || time.Now().After(deadline) {
			return err
		}
		if osproc.Sleep(ctx, backupPollInterval) != nil {
			return err
		}
	}
}

func (c *Client) callBackups(ctx context.Context, state cluster.Cluster, method, path string, body, result any, timeout time.Duration) error {
	leader, ok := state.Member(state.Leader.Name)
	switch {
	case !ok:
		return newError(ErrUnavailable, "the cluster has no leader; `pgregent explain` shows why")
	case leader.RunsPatroni():
		return newError(ErrRejected, "the leader runs Patroni, which takes no backups")
	}
	r, err := c.callMember(ctx, leader, method, path, body, timeout)
	switch {
	case err == nil:
		err = r.err()
	case errors.Is(err, ErrOutcomeUnknown):
		err = fmt.Errorf("the leader %s did not report the outcome, which `pgregent backup list` shows: %w", leader.Name, err)
	}
	return decodeBackupResponse(r.text, err, result)
}

func (c *Client) callBackupsOnAnyMember(ctx context.Context, method, path string, body, result any) error {
	s, err := c.readStateUnlessMoved(ctx)
	if err != nil {
		return err
	}
	text, err := c.callAnyPgregentMember(ctx, s.Cluster, method, path, body, nil)
	return decodeBackupResponse(text, err, result)
}

func decodeBackupResponse(text string, err error, result any) error {
	return decodeResponse(text, err, result, "cannot parse the member's response")
}
