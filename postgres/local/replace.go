package local

import (
	"context"

	"github.com/pgregent/pgregent/postgres/local/internal/archive"
	"github.com/pgregent/pgregent/postgres/local/internal/copies"
	"github.com/pgregent/pgregent/postgres/wal"
)

// replacer implements backup.Replacer.
type replacer struct {
	*copies.Copier
	archiver *archive.Archiver
}

func (r replacer) ArchiveLastWAL(ctx context.Context) (wal.LSN, error) {
	return r.archiver.ArchiveLastWAL(ctx)
}
