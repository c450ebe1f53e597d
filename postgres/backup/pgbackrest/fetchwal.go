package pgbackrest

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres/backup"
)

// FetchWAL implements backup.Repository.
func (r *repository) FetchWAL(ctx context.Context, systemID, name, path string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	if !fileNamePattern.MatchString(name) {
		return fmt.Errorf("invalid name %q of a WAL file", name)
	}
	get := func(dataDir string) error {
		_, err := r.request(ctx, "archive-get", stanzaOption, "--pg1-path="+dataDir, name, path)
		if backrest.HasStatus(err, backrest.StatusNotInArchive) {
			return fmt.Errorf("%s: %w", name, backup.ErrNotFound)
		}
		return err
	}
	if r.localControlFile(systemID) != nil {
		return get(r.tool.cfg.DataDir)
	}
	control, err := r.readSavedControlFile(ctx, systemID)
	if err != nil {
		return err
	}
	return r.withTempDir(func(dir string) error {
		if err := writeControlFile(dir, control); err != nil {
			return err
		}
		return get(dir)
	})
}

func (r *repository) readSavedControlFile(ctx context.Context, systemID string) ([]byte, error) {
	if control, ok := r.savedControlFiles.Load(systemID); ok {
		return control.([]byte), nil
	}
	info, err := r.readInfo(ctx)
	if err != nil {
		return nil, err
	}
	for _, d := range info.Databases {
		if d.SystemID.String() != systemID {
			continue
		}
		saved, err := r.findSavedControlFile(ctx, d)
		if err != nil {
			return nil, err
		}
		if saved == "" {
			continue
		}
		control, err := r.request(ctx, "repo-get", saved)
		if err == nil {
			r.savedControlFiles.Store(systemID, control)
		}
		return control, err
	}
	return nil, fmt.Errorf("the archive of the system identifier %s: %w", systemID, backup.ErrNotFound)
}
