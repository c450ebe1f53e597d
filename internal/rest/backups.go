package rest

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/internal/format/redact"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/backup"
)

// Backups is the service that manages the cluster's backups. Package backups implements and documents it.
type Backups interface {
	Status() backup.Status
	Refresh(ctx context.Context)
	Enable(ctx context.Context, q api.EnableBackupsRequest, author string) (api.EnableBackupsResult, error)
	SetPolicy(ctx context.Context, change backup.PolicyChange, author string) (backup.Policy, error)
	Disable(ctx context.Context, author string) error
	RunJob(ctx context.Context, q api.BackupJobRequest) (api.BackupJobResult, error)
	Key(ctx context.Context, author string) (string, error)
	FormerKeys() []backup.Location
	Probe(ctx context.Context, q api.RepositoryProbe) error
	RunRestoreTest(ctx context.Context, q api.RestoreTestRequest) (api.RestoreTestResult, error)
	ServeBackup(ctx context.Context) (api.BackupSource, error)
	DescribeTool(ctx context.Context) (api.BackupTool, error)
	FlushForRestore(ctx context.Context) (api.FlushWALResult, error)
}

const (
	// backupRefreshTimeout is how long GET /backups waits for the repository before it returns what was known before.
	backupRefreshTimeout = 15 * time.Second
	// backupSettingsTimeout limits a change of the settings that does not contact the repository.
	backupSettingsTimeout = time.Minute
)

func backupEndpoints() []Endpoint {
	const (
		notPrimary = "The member is not the primary."
		notEnabled = "Backups are not enabled."
	)
	list := []Endpoint{{
		Method: "GET", Path: api.BackupsPath, ID: "getBackups", Role: RoleRead, Extension: true, serve: withBackups(getBackups),
		Description: "The backups, the restorable ranges, the running job and the last restore test. Only the leader has all backups.",
		Query:       []Parameter{{"fresh", true, "Makes the leader read the repository first, for at most 15 seconds."}},
		Result:      backup.Status{},
		Codes:       StatusCodeDescriptions{200: "The state of the backups. It has no repository if they are not enabled."},
	}, {
		Method: "POST", Path: api.BackupsPath, ID: "enableBackups", Role: RoleAdmin, Extension: true, serve: withBackups(authenticated(enableBackups)),
		Description: "On the leader, checks a repository from all members and makes it the cluster's, or replaces its credentials.",
		Body:        api.EnableBackupsRequest{},
		Result:      api.EnableBackupsResult{},
		Codes: StatusCodeDescriptions{200: "The settings are stored, or the dry run has passed. Backups begin once archive_mode is on.",
			409: notPrimary, 412: "A check has failed, and nothing was changed.", 503: outcomeNotKnown},
	}, {
		Method: "PATCH", Path: api.BackupsPath, ID: "setBackupPolicy", Role: RoleAdmin, Extension: true, serve: withBackups(authenticated(setBackupPolicy)),
		Description: "Changes the retention period, the intervals or the test query of the backups.",
		Body:        backup.PolicyChange{},
		Result:      backup.Policy{},
		Codes:       StatusCodeDescriptions{200: "The new policy.", 412: notEnabled, 503: dcsUnavailable},
	}, {
		Method: "DELETE", Path: api.BackupsPath, ID: "disableBackups", Role: RoleAdmin, Extension: true, serve: withBackups(authenticated(disableBackups)),
		Description: "Ends archiving and backups. The cluster keeps the repository's key, and does not change the repository.",
		Codes:       StatusCodeDescriptions{200: "Backups are disabled.", 409: "A restore in place is in progress.", 503: dcsUnavailable},
	}, {
		Method: "POST", Path: api.BackupJobsPath, ID: "runBackupJob", Role: RoleAdmin, Extension: true, serve: withBackups(runBackupJob),
		Description: "On the leader, runs a backup, an expiry or a restore test, which continues if the client disconnects.",
		Body:        api.BackupJobRequest{},
		Result:      api.BackupJobResult{},
		Codes: StatusCodeDescriptions{200: "The result of the job. A restore test may have failed.", 409: notPrimary,
			412: "The job cannot run at present.", 503: "The job could not be completed."},
	}, {
		// It is a POST so that all of access control applies, and so that it is audited.
		Method: "POST", Path: api.BackupKeyPath, ID: "getBackupKey", Role: RoleAdmin, Extension: true, serve: withBackups(authenticated(getBackupKey)),
		Description: "Returns the key of the backup repository, and records that it has left the cluster.",
		Query:       []Parameter{{"former", true, "Returns the keys of the repositories that the cluster has left instead."}},
		Result:      api.BackupKey{},
		Codes:       StatusCodeDescriptions{200: "The key.", 412: "The cluster has no encrypted repository."},
	}, {
		Method: "POST", Path: api.RepositoryProbePath, ID: "probeRepository", Role: RoleAdmin, Extension: true, MemberToMember: true,
		serve:       withBackups(authenticated(probeRepository)),
		Description: "Used by the leader to check that a member can archive to a repository.",
		Body:        api.RepositoryProbe{},
		Result:      struct{}{},
		Codes:       StatusCodeDescriptions{200: "The member can.", 412: "The member cannot."},
	}, {
		Method: "POST", Path: api.RestoreTestPath, ID: "runRestoreTest", Role: RoleAdmin, Extension: true, MemberToMember: true,
		serve:       withBackups(authenticated(runRestoreTest)),
		Description: "Used by the leader to have a standby run a restore test. Disconnecting cancels it.",
		Body:        api.RestoreTestRequest{},
		Result:      api.RestoreTestResult{},
		Codes: StatusCodeDescriptions{200: "The result.", 412: "The member is busy or lacks the space.",
			503: "The member cannot read the repository."},
	}, {
		Method: "POST", Path: api.BackupSourcePath, ID: "serveBackup", Role: RoleAdmin, Extension: true, MemberToMember: true,
		serve:       withBackups(serveBackup),
		Description: "Used by the leader to have a standby serve its files to a backup for the next minute.",
		Result:      api.BackupSource{},
		Codes:       StatusCodeDescriptions{200: "How to reach the files.", 412: "The member cannot serve them."},
	}, {
		Method: "POST", Path: api.BackupToolPath, ID: "describeBackupTool", Role: RoleOperator, Extension: true,
		MemberToMember: true, isPeerTraffic: true,
		serve:       withBackups(describeBackupTool),
		Description: "Used by the leader to find out whether the member can read the repository, and which backups it can restore.",
		Result:      api.BackupTool{},
		Codes:       StatusCodeDescriptions{200: "What the member's tool supports.", 412: notEnabled, 503: "The tool cannot be run."},
	}, {
		Method: "POST", Path: api.FlushWALPath, ID: "flushWAL", Role: RoleAdmin, Extension: true, MemberToMember: true,
		serve:       withBackups(flushWAL),
		Description: "Used by a standby to have the leader archive its latest WAL before a restore.",
		Result:      api.FlushWALResult{},
		Codes: StatusCodeDescriptions{200: "The WAL is archived.", 409: notPrimary, 412: "The cluster does not archive.",
			503: "The WAL was not archived in time."},
	}}
	for _, e := range list {
		e.Codes[http.StatusNotImplemented] = "This member does not manage backups."
	}
	return list
}

// backupHandler handles a request, which may take long. It returns the value of a JSON response, a *textResponse or an error.
type backupHandler func(context.Context, Backups, *exchange) (any, error)

func withBackups(handle backupHandler) func(*API, *exchange) *textResponse {
	return func(a *API, x *exchange) *textResponse {
		if a.services.Backups == nil {
			return &textResponse{http.StatusNotImplemented, "this member does not manage backups"}
		}
		if !a.awaitProtected() {
			return x.refuse(errStarting)
		}
		x.suspendWriteDeadline()
		result, err := handle(x.req.Context(), a.services.Backups, x)
		x.extendWriteDeadline()
		if response, ok := errors.AsType[*textResponse](err); ok {
			return response
		}
		if err != nil {
			return x.refuse(err)
		}
		if response, ok := result.(*textResponse); ok {
			return response
		}
		return x.writeJSON(result)
	}
}

func getBackups(ctx context.Context, m Backups, x *exchange) (any, error) {
	if x.query().Has("fresh") {
		ctx, cancel := context.WithTimeout(ctx, backupRefreshTimeout)
		defer cancel()
		m.Refresh(ctx)
	}
	status := m.Status()
	if !x.maySeeSecrets() {
		status.Policy.TestQuery = backup.Query{}
	}
	return status, nil
}

// authenticated restricts a handler to authenticated admins. Without access control, it would let anyone who reaches the API
// read the data or destroy the backups.
func authenticated(handle backupHandler) backupHandler {
	return func(ctx context.Context, m Backups, x *exchange) (any, error) {
		if !x.maySeeSecrets() {
			return nil, &textResponse{http.StatusForbidden, "this request needs a member that authenticates its clients; " +
				"set restapi.authentication"}
		}
		return handle(ctx, m, x)
	}
}

func enableBackups(ctx context.Context, m Backups, x *exchange) (any, error) {
	var q api.EnableBackupsRequest
	if rejection := x.readStrictJSON(&q); rejection != nil {
		return nil, rejection
	}
	x.auditDetails = map[string]any{"url": redact.URLs(q.URL), "dry_run": q.DryRun, "original_is_gone": q.OriginalIsGone}
	return m.Enable(ctx, q, x.describeCaller())
}

func setBackupPolicy(ctx context.Context, m Backups, x *exchange) (any, error) {
	var change backup.PolicyChange
	if rejection := x.readStrictJSON(&change); rejection != nil {
		return nil, rejection
	}
	audited := change
	audited.TestQuery = nil
	x.auditDetails = audited
	ctx, cancel := context.WithTimeout(ctx, backupSettingsTimeout)
	defer cancel()
	return m.SetPolicy(ctx, change, x.describeCaller())
}

func disableBackups(ctx context.Context, m Backups, x *exchange) (any, error) {
	return &textResponse{http.StatusOK, "backups are disabled"}, m.Disable(ctx, x.describeCaller())
}

func runBackupJob(ctx context.Context, m Backups, x *exchange) (any, error) {
	var q api.BackupJobRequest
	if rejection := x.readStrictJSON(&q); rejection != nil {
		return nil, rejection
	}
	x.auditDetails = q
	return m.RunJob(ctx, q)
}

func getBackupKey(ctx context.Context, m Backups, x *exchange) (any, error) {
	x.w.Header().Set("Cache-Control", "no-store")
	if x.query().Has("former") {
		return api.BackupKey{Former: m.FormerKeys()}, nil
	}
	key, err := m.Key(ctx, x.describeCaller())
	return api.BackupKey{Key: key}, err
}

func probeRepository(ctx context.Context, m Backups, x *exchange) (any, error) {
	var q api.RepositoryProbe
	if rejection := x.readStrictJSON(&q); rejection != nil {
		return nil, rejection
	}
	return struct{}{}, m.Probe(ctx, q)
}

func describeBackupTool(ctx context.Context, m Backups, _ *exchange) (any, error) {
	return m.DescribeTool(ctx)
}

func runRestoreTest(ctx context.Context, m Backups, x *exchange) (any, error) {
	body, rejection := x.readBodyUpTo(maxLargeResponseSize, false) // It has the history files of all timelines.
	if rejection != nil {
		return nil, rejection
	}
	var q api.RestoreTestRequest
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, badRequest("invalid request body: %s", truncate(err.Error()))
	}
	return m.RunRestoreTest(ctx, q)
}

func serveBackup(ctx context.Context, m Backups, _ *exchange) (any, error) {
	return m.ServeBackup(ctx)
}

func flushWAL(ctx context.Context, m Backups, _ *exchange) (any, error) {
	return m.FlushForRestore(ctx)
}
