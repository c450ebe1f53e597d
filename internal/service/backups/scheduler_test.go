package backups

import (
	"context"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/backup"
)

func TestRequesterLearnsTheOutcomeAtTheEndOfATerm(t *testing.T) {
	ctx, end := context.WithCancelCause(t.Context())
	end(term{}.whyOver(&api.Report{}, protected.Settings{Restore: &protected.Restore{Confirmed: true}}))
	answerTo := func(o outcome) outcome {
		job := &runningJob{Job: backup.Job{Kind: backup.JobBackup}, finished: make(chan outcome, 1), requester: make(chan outcome, 1)}
		job.finished <- o
		s := &scheduler{access: access{Config: Config{Log: slog.New(slog.DiscardHandler)}}, running: job}
		s.close(ctx)
		require.Len(t, job.requester, 1)
		return <-job.requester
	}
	require.EqualError(t, answerTo(outcome{err: context.Canceled}).err,
		"the backup was canceled, because the cutover of a restore in place has begun")
	complete := outcome{BackupJobResult: api.BackupJobResult{Backup: &backup.Backup{Label: "b1"}}}
	require.Equal(t, complete, answerTo(complete))
}
