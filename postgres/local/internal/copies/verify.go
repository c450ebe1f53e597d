package copies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

const (
	maxFindings = 20
	// amcheckFoundProblems is the exit status of pg_amcheck if it has found corruption, or could not read a relation.
	amcheckFoundProblems = 2
)

// VerifyCopy implements feature.Copier.
func (c *Copier) VerifyCopy(ctx context.Context, id string, q backup.Query) (findings []string, err error) {
	defer fsutil.WrapError(&err, "verify copy "+id)
	err = c.withComplete(ctx, id, func(ctx context.Context, in *instance) error {
		if in.record.Purpose != feature.PurposeTest {
			return errors.New("only the copy of a restore test can be verified")
		}
		if err := c.endRecovery(ctx, in); err != nil {
			return err
		}
		// A corrupt index can send amcheck into a loop. The deadline allows for 1 MB per second.
		ctx, cancel := context.WithTimeout(ctx, time.Hour+time.Duration(in.record.Recovery.Backup.Size>>20)*time.Second)
		defer cancel()
		s := in.server.Load()
		if findings, err = c.runAmcheck(ctx, s); err != nil || q.SQL == "" {
			return err
		}
		failure, err := runUserQuery(ctx, s, cmp.Or(q.Database, c.Database), q.SQL)
		if failure != "" {
			findings = append(findings, "the test query "+failure)
		}
		return err
	})
	return findings, err
}

// endRecovery restarts a test copy as a primary, because amcheck cannot be installed in recovery. It is not simply promoted: a hot
// standby needs as many worker processes as the primary, and those of preloaded libraries would then start their jobs.
func (c *Copier) endRecovery(ctx context.Context, in *instance) error {
	standbySignal := filepath.Join(in.dataDir(), "standby.signal")
	if !fsutil.Exists(standbySignal) && in.isRunning() {
		return in.server.Load().awaitAccepting(ctx)
	}
	if err := in.server.Load().shutDown(ctx); err != nil {
		return err
	}
	if err := os.Rename(standbySignal, filepath.Join(in.dataDir(), "recovery.signal")); err != nil {
		return err
	}
	err := c.startServer(in, map[string]string{"hot_standby": "off", "restore_command": "false", "max_worker_processes": "0",
		"max_wal_senders": "0"})
	if err != nil {
		return err
	}
	s := in.server.Load()
	if err := s.awaitAccepting(ctx); err != nil {
		return err
	}
	s.ready.Store(true)
	return nil
}

const (
	databasesSQL = `SELECT json_agg(datname) FROM pg_database WHERE datallowconn AND datconnlimit <> -2`
	// disableEventTriggersSQL keeps the users' code from running.
	disableEventTriggersSQL = `UPDATE pg_event_trigger SET evtenabled = 'D'`
	// installAmcheckSQL also moves an existing amcheck to pg_catalog. pg_amcheck passes an oid where the functions take a regclass,
	// so a user who can create functions in their schema could define a better match, and the superuser would run that.
	installAmcheckSQL = `CREATE EXTENSION IF NOT EXISTS amcheck SCHEMA pg_catalog;
		ALTER EXTENSION amcheck SET SCHEMA pg_catalog; ALTER EXTENSION amcheck UPDATE`
)

// runAmcheck checks all tables and B-tree indexes.
func (c *Copier) runAmcheck(ctx context.Context, s *server) (findings []string, err error) {
	var databases []string
	if err := pgsql.Connector(s.connectOrUseTemplate).QueryJSON(ctx, s.database, &databases, databasesSQL); err != nil {
		return nil, err
	}
	for _, database := range databases {
		err := installAmcheck(ctx, s, database)
		if isCorruption := strings.HasPrefix(pgsql.SQLState(err), "XX"); isCorruption {
			return []string{fmt.Sprintf("database %s: %v", database, err)}, nil
		}
		if err != nil {
			return nil, fmt.Errorf("install amcheck, which is part of PostgreSQL's contrib modules, in database %s: %w", database, err)
		}
	}
	report := amcheckReport{}
	_, err = c.Programs.Run(ctx, programs.Invocation{Program: s.programs.program("pg_amcheck"), Args: []string{"--all"},
		Env: s.clientEnv(s.database), Stdout: &report, LowPriority: true})
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == amcheckFoundProblems && len(report) > 0 {
		return report.findings(), nil
	}
	return nil, err
}

func installAmcheck(ctx context.Context, s *server, database string) error {
	conn, err := s.connect(ctx, database)
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	if err := pgsql.Exec(ctx, conn, disableEventTriggersSQL); err != nil {
		return err
	}
	return pgsql.Exec(ctx, conn, installAmcheckSQL)
}

// amcheckReport keeps the beginning of the output of pg_amcheck, which can have a finding for every row.
type amcheckReport []byte

func (r *amcheckReport) Write(p []byte) (int, error) {
	const limit = 64 << 10
	*r = append(*r, p[:min(len(p), limit-len(*r))]...)
	return len(p), nil
}

// findings joins each line that names a relation with the lines after it.
func (r amcheckReport) findings() (findings []string) {
	for line := range strings.Lines(string(r)) {
		isHeading := strings.HasPrefix(line, "heap table ") || strings.HasPrefix(line, "btree index ")
		if isHeading || len(findings) == 0 {
			findings = append(findings, strings.TrimSpace(line))
		} else {
			findings[len(findings)-1] += " " + strings.TrimSpace(line)
		}
	}
	if len(findings) > maxFindings {
		return append(findings[:maxFindings], "pg_amcheck has found more corruption")
	}
	return findings
}
