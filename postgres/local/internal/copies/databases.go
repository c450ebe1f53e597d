package copies

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// databaseState is a row of pg_database.
type databaseState struct {
	Name              string `json:"name"`
	AllowsConnections bool   `json:"allows_connections"`
	// IsInvalid is set once DROP DATABASE has begun. It stays set if that command is interrupted.
	IsInvalid bool `json:"is_invalid"`
	// IsChanging is set if the transaction that has deleted or updated the row may still be open.
	IsChanging bool `json:"is_changing"`
}

const databaseStatesSQL = `SELECT json_agg(json_build_object('name', datname, 'allows_connections', datallowconn,
	'is_invalid', datconnlimit = -2, 'is_changing', age(xmax) <= age(pg_snapshot_xmin(pg_current_snapshot())::xid)) ORDER BY datname)
FROM pg_database`

func (s *server) databaseStates(ctx context.Context) (states []databaseState, err error) {
	ctx, cancel := context.WithTimeout(ctx, pgclient.QueryTimeout)
	defer cancel()
	err = pgsql.Connector(s.connectOrUseTemplate).QueryJSON(ctx, s.database, &states, databaseStatesSQL)
	return states, err
}

// checkDatabases returns an error unless every database that exists at the target accepts connections.
//
// An invalid database only adds a warning to the recovery if its drop was interrupted, or if the archive ends during the drop.
// The original cluster had lost that database too, and an error would keep the other databases from being restored.
func (p *replayer) checkDatabases(ctx context.Context) error {
	s, r := p.in.server.Load(), &p.in.record.Recovery
	states, err := s.databaseStates(ctx)
	if err != nil {
		return fmt.Errorf("list the restored databases: %w", err)
	}
	hasTarget := r.Target != backup.Target{Timeline: r.Target.Timeline}
	for _, d := range states {
		switch {
		case d.IsInvalid && d.IsChanging && hasTarget:
			return fmt.Errorf("database %s is invalid at the target, because DROP DATABASE had begun and had not committed yet: "+
				"restore with --to-lsn %v to keep the database, or to a time after the drop",
				d.Name, cmp.Or(p.lastInvalidation, r.Backup.Start.LSN))
		case d.IsInvalid:
			r.Warning = strings.TrimPrefix(fmt.Sprintf("%s; database %s is invalid, as it was in the original cluster, because "+
				"a DROP DATABASE had not completed: only an earlier target has its data", r.Warning, d.Name), "; ")
		case d.AllowsConnections:
			if err := s.checkAcceptsConnections(ctx, d.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *server) checkAcceptsConnections(ctx context.Context, database string) error {
	conn, err := s.connect(ctx, database)
	if err == nil {
		pgsql.Close(conn)
		return nil
	}
	err = fmt.Errorf("the restored database %s does not accept connections; try an earlier target: %w", database, err)
	isDamaged := strings.HasPrefix(pgsql.SQLState(err), "XX") || pgsql.SQLState(err) == "58P01" // internal_error and undefined_file
	if isDamaged || pgsql.IsMissingDatabase(err) {
		return fmt.Errorf("%w: %w", feature.ErrRecoveryFailed, err)
	}
	return err
}
