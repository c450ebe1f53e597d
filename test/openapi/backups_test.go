package openapi_test

import (
	"context"
	"io"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/operation"
	"github.com/pgregent/pgregent/internal/agent/nodeaccess"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/pg/pghba"
	"github.com/pgregent/pgregent/internal/pg/pgsettings"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

func changeProtectedSettings(c *client) {
	const edit = `{"generation": 0, "author": "alice", "dry_run": false, "certificate_names": [],
		"postgresql": {"parameters": {"work_mem": "8MB"}}}`
	c.expect(200, "pg1", "PUT /protected", edit)
	c.expect(409, "pg1", "PUT /protected", edit)
	c.expect(200, "pg1", "POST /protected", "")
	c.expect(412, "pg1", "POST /tokens", `{"name": "ci", "role": "read", "ttl_ns": 1000000000}`)
	c.expect(412, "pg1", "DELETE /tokens?id=3fa85f64", "")

	snapshot, err := nodeaccess.Agent(c.cluster.Node("pg1")).ReadSnapshot(c.t.Context())
	require.NoError(c.t, err)
	sealed, _ := snapshot.Item(cluster.KeyProtected)
	c.expect(200, "pg2", "POST /protected-exchange", string(sealed.Value))
	c.expect(409, "pg2", "POST /protected-exchange", `{"format": 1, "sealed": "AAAA"}`)
}

// backUpAndRestore sends each request to the leader's own services, which have no backup tool, and then to fakes that succeed.
func backUpAndRestore(c *client) {
	const (
		policy = `{"retention_ns": 604800000000000, "interval_ns": 86400000000000, "full_interval_ns": 604800000000000,
			"at": "02:00", "zone": "UTC", "test_interval_ns": 604800000000000, "test_query": {"sql": "SELECT true"}, "from_standby": true,
			"clone_from_repository": true}`
		recovery = `{"archive_end": "0/3", "target": {}, "branch": {"system_id": "7"}, "backup": {"label": "b1",
			"system_id": "7", "major": 18, "size": 2, "stored_size": 1,
			"start": {"timeline": 1, "lsn": "0/1"}, "started_at": "2000-01-01T00:00:00Z",
			"stop": {"timeline": 1, "lsn": "0/2"}, "stopped_at": "2000-01-01T00:01:00Z"}}`
		key = "0123456789abcdef0123456789abcdef"
	)
	type request struct {
		code       int // with the fakes
		line, body string
	}
	requests := []request{
		{200, "POST /backups", `{"url": "/backups", "options": {"compress-level": "1"}, "key": "` + key + `", "policy": {},
			"no_encryption": false, "move": true, "original_is_gone": true, "dry_run": true}`},
		{200, "PATCH /backups", policy},
		{200, "GET /backups", ""},
		{200, "POST /backup-jobs", `{"kind": "backup", "full": true}`},
		{200, "POST /backup-jobs", `{"kind": "expiry", "oldest": true}`},
		{200, "POST /backup-key", ""},
		{200, "POST /backup-key?former=true", ""},
		{200, "POST /repository-probe", `{"url": "/backups", "options": {}, "file": "probe"}`},
		{200, "POST /restore-test", `{"generation": 1, "recovery": ` + recovery + `}`},
		{200, "POST /backup-source", ""},
		{200, "POST /backup-tool", ""},
		{200, "POST /flush-wal", ""},
		{202, "POST /copies", `{"ago_ns": 1, "keep_ns": 1, "plan_only": true, "allow": {"incomplete_archive": true}}`},
		{202, "POST /copies", `{"before_drop": "orders", "database": "shop"}`},
		{200, "GET /copies", ""},
		{200, "PATCH /copies", `{"id": "c1", "keep_ns": 1}`},
		{200, "POST /dump", `{"id": "c1", "database": "shop", "tables": ["orders"], "allow_partial": true}`},
		{200, "POST /load?database=shop&suffix=_old&allow_partial=true", ""},
		{200, "DELETE /copies?id=c1", ""},
		{200, "POST /restore-in-place", `{"undo": true, "dry_run": true, "accept": "a", "allow": {"suspect_backup": true}}`},
		{202, "POST /restore-in-place", `{"confirm": "r1"}`},
		{202, "DELETE /restore-in-place", ""},
		{200, "GET /restore-in-place", ""},
		{200, "DELETE /backups", ""},
	}
	for _, target := range []string{`{"time": "2000-01-01T00:00:00Z"}`, `{"lsn": "0/3", "timeline": 1}`, `{"xid": 750}`, `{"name": "a"}`} {
		requests = append(requests, request{202, "POST /copies", target}, request{202, "POST /restore-in-place", target})
	}

	keeper := protected.NewKeeper(protected.Config{StateDir: c.t.TempDir(), Apply: func(pgsettings.Overlay) {}, Report: func([]problem.Problem) {}})
	require.NoError(c.t, keeper.Start(c.t.Context()))
	faked := *c
	faked.services = &rest.Services{Protected: keeper, Backups: fakeBackups{}, Copies: fakeCopies{}, HBA: fakeHBA{},
		InPlace: fakeInPlace{nodeaccess.Agent(c.cluster.Node("pg1"))}}
	faked.services.Load = func(context.Context, io.Reader, feature.DumpLoadOptions) (feature.Loaded, error) {
		return feature.Loaded{Database: "shop", Rows: map[string]int64{"public.orders": 1}}, nil
	}
	faked.expect(200, "pg1", "POST /hba-rules", "")
	for _, r := range requests {
		c.send("pg1", r.line, r.body)
		faked.expect(r.code, "pg1", r.line, r.body)
	}
}

var (
	sampleTime     = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	samplePosition = wal.Position{Timeline: 1, LSN: 2}
	sampleBackup   = backup.Backup{Label: "b1", Start: samplePosition, Stop: samplePosition, StartedAt: sampleTime, StoppedAt: sampleTime}
	sampleTest     = backup.Test{Label: "b1", Member: "pg2", StartedAt: sampleTime, Position: samplePosition,
		Failures: []string{"a segment is damaged"}, Damage: []backup.Damage{{Detail: "wrong checksum"}}}
)

type fakeHBA struct{}

func (fakeHBA) Rules(context.Context) ([][]pghba.Rule, error) {
	return [][]pghba.Rule{pghba.ParseHostRules("hostssl all all 10.0.0.0/8 scram-sha-256", nil)}, nil
}

type fakeBackups struct{}

func (fakeBackups) Refresh(context.Context)                          {}
func (fakeBackups) Disable(context.Context, string) error            { return nil }
func (fakeBackups) Key(context.Context, string) (string, error)      { return "secret", nil }
func (fakeBackups) FormerKeys() []backup.Location                    { return nil }
func (fakeBackups) Probe(context.Context, api.RepositoryProbe) error { return nil }
func (fakeBackups) FlushForRestore(context.Context) (api.FlushWALResult, error) {
	return api.FlushWALResult{LSN: 1}, nil
}

func (fakeBackups) Status() backup.Status {
	return backup.Status{Repository: "/backups", Policy: backup.Policy{}.WithDefaults(), LastTest: &sampleTest,
		Backups: []backup.Entry{{Backup: sampleBackup, TestedAt: sampleTime}},
		Ranges:  []backup.Range{{From: sampleTime, To: sampleTime}},
		Defects: []backup.Defect{{Detail: "a segment is missing"}},
		Running: &backup.Job{Kind: backup.JobBackup, StartedAt: sampleTime}}
}

func (fakeBackups) Enable(_ context.Context, q api.EnableBackupsRequest, _ string) (api.EnableBackupsResult, error) {
	return api.EnableBackupsResult{URL: q.URL, NeedsRestart: true}, nil
}

func (fakeBackups) SetPolicy(_ context.Context, change backup.PolicyChange, _ string) (backup.Policy, error) {
	return change.Apply(backup.Policy{}), nil
}

func (fakeBackups) RunJob(context.Context, api.BackupJobRequest) (api.BackupJobResult, error) {
	return api.BackupJobResult{Backup: &sampleBackup}, nil
}

func (fakeBackups) RunRestoreTest(context.Context, api.RestoreTestRequest) (api.RestoreTestResult, error) {
	return api.RestoreTestResult{Test: sampleTest}, nil
}

func (fakeBackups) DescribeTool(context.Context) (api.BackupTool, error) {
	return api.BackupTool{NoBlockIncremental: "too old", RepositoryError: "not mounted"}, nil
}

func (fakeBackups) ServeBackup(context.Context) (api.BackupSource, error) {
	return api.BackupSource{Standby: "pg2"}, nil
}

type fakeCopies struct{}

var sampleCopy = api.Copy{ID: "c1", State: api.CopyReady, Recovery: backup.Recovery{Backup: sampleBackup}, Position: samplePosition}

func (fakeCopies) Claim(context.Context, api.CopyClaim) (api.Copy, error) { return sampleCopy, nil }
func (fakeCopies) Discard(context.Context, string) error                  { return nil }

func (fakeCopies) Start(_ context.Context, r api.CopyRequest) (api.Copy, error) {
	return api.Copy{ID: "c1", State: api.CopyPlanning, Request: r}, r.Validate()
}

func (fakeCopies) List(context.Context, string) (api.Copies, error) {
	return api.Copies{Copies: []api.Copy{sampleCopy}}, nil
}

func (fakeCopies) Dump(_ context.Context, _ api.DumpRequest, w io.Writer) error {
	_, err := io.WriteString(w, api.DumpEnd)
	return err
}

type fakeInPlace struct{ dcs ops.Cluster }

func (fakeInPlace) Handle(_ context.Context, q api.RestoreRequest, _ string) (operation.RestorePlan, error) {
	return operation.RestorePlan{ID: "r1", Recovery: backup.Recovery{Backup: sampleBackup, Target: q.Target}}, q.Validate()
}

// Cancel leaves a record in the DCS for GET /restore-in-place.
func (f fakeInPlace) Cancel(ctx context.Context, author string) (cluster.Restore, error) {
	return ops.UpdateRestore(ctx, f.dcs, func(s ops.State) (cluster.Restore, error) {
		r := cluster.Restore{Operation: cluster.NewOperation(cluster.KindRestore, s.Restore.Key, author, time.Now())}
		r.State = cluster.OperationCanceled
		return r, nil
	})
}
