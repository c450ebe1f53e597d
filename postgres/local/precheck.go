package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// CheckClone implements postgres.Cloner. It succeeds if at least one method passes its checks.
func (s *Server) CheckClone(ctx context.Context, from postgres.Source) error {
	if err := s.checkCopy(ctx, from); err != nil {
		return err
	}
	var all []error
	for _, m := range methodsOf(from) {
		err := s.checkMethod(ctx, m, from)
		if err == nil {
			return nil
		}
		all = append(all, err)
	}
	return errors.Join(all...)
}

// checkCopy checks what every method needs: a matching source and writable directories.
func (s *Server) checkCopy(ctx context.Context, from postgres.Source) error {
	if from.Host != "" {
		if err := s.checkSource(ctx, from); err != nil {
			return err
		}
		// A source that cannot be asked is not refused here: checkCopyComplete checks the result.
		if err := s.checkSourceComplete(ctx, from); errors.Is(err, postgres.ErrIncomplete) {
			return err
		}
	}
	for dir, what := range map[string]string{s.cfg.StateDir: "the state directory", s.cfg.DataDir: "the data directory"} {
		if !fsutil.Writable(fsutil.NearestExisting(dir)) {
			return fmt.Errorf("%s %s is not writable", what, dir)
		}
	}
	return nil
}

// checkMethod checks what one method needs. The space for pgBackRest is checked in fromBackRest.
func (s *Server) checkMethod(ctx context.Context, m postgres.Method, from postgres.Source) error {
	if m.Command() != "" {
		if err := s.checkScript(m); err != nil || m.Has("keep_data") {
			return err
		}
		return s.checkSpace(ctx, from)
	}
	switch m.Name {
	case "pgbackrest":
		_, err := backRestOf(m)
		return err
	case "basebackup":
	default:
		return fmt.Errorf("unknown replica creation method %s", m.Name)
	}
	if _, err := exec.LookPath(cmp.Or(s.programs["pg_basebackup"], "pg_basebackup")); err != nil {
		return fmt.Errorf("cannot run pg_basebackup: %w", err)
	}
	if _, err := s.externalDirsOf(ctx, from); err != nil {
		return err
	}
	return s.checkSpace(ctx, from)
}

// checkSpace compares the size of the source's data directory with the local free space. It succeeds if the size cannot
// be queried.
func (s *Server) checkSpace(ctx context.Context, from postgres.Source) error {
	if from.Host == "" {
		return nil
	}
	conn, err := s.connect(ctx, target{host: from.Host, port: from.Port, account: rewind,
		params: map[string]string{"statement_timeout": "2000"}})
	if err != nil {
		s.log.DebugContext(ctx, "failed to query the size of the source", "source", from.Name, "error", err)
		return nil
	}
	defer pgsql.Close(conn)
	text, err := pgsql.QueryText(ctx, conn, "SELECT (pg_tablespace_size('pg_default') + pg_tablespace_size('pg_global'))::text")
	need, parseErr := strconv.ParseUint(text, 10, 63)
	if err := errors.Join(err, parseErr); err != nil {
		s.log.DebugContext(ctx, "failed to query the size of the source", "source", from.Name, "error", err)
		return nil
	}
	return s.checkFreeSpace(need, "a copy of "+from.Name)
}

// checkFreeSpace checks the free space for a new data directory. An earlier copy counts as free, since it is deleted first.
func (s *Server) checkFreeSpace(need uint64, what string) error {
	place := filepath.Dir(s.cfg.DataDir)
	if fsutil.IsUnmovable(s.cfg.DataDir) {
		place = s.cfg.DataDir
	}
	free, err := fsutil.FreeSpace(fsutil.NearestExisting(place))
	if err != nil || free >= need {
		return err
	}
	free += fsutil.TreeSize(s.oldDir()) + fsutil.TreeSize(s.data(oldInside))
	if free < need {
		return fmt.Errorf("not enough disk space: %s needs %d MB, but %s has %d MB free; the existing data is kept until "+
			"the copy is complete", what, need>>20, place, free>>20)
	}
	return nil
}
