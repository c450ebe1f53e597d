package pgbackrest

import (
	"context"
	"fmt"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres/backup"
)

// Status codes in the output of info.
const (
	infoOK          = 0
	infoNoStanza    = 1
	infoNoBackups   = 2
	infoEmptyStanza = 3
)

// readInfo returns a stanza that has at least one database, or backup.ErrNotFound.
func (r *repository) readInfo(ctx context.Context) (backrest.Stanza, error) {
	out, err := r.request(ctx, "info", stanzaOption, "--output=json")
	if err != nil {
		return backrest.Stanza{}, err
	}
	info, err := backrest.ParseInfo(out)
	if err != nil {
		return info, err
	}
	if len(info.Repos) != 1 {
		return backrest.Stanza{}, fmt.Errorf("pgbackrest info does not describe the stanza %s", stanza)
	}
	status := info.Repos[0].Status
	isReadable := status.Code == infoOK || status.Code == infoNoBackups
	// Which error a wrong key causes depends on whether its result happens to have valid padding.
	isGarbled := strings.HasPrefix(status.Message, "[CryptoError] unable to load info file") ||
		strings.HasPrefix(status.Message, "[FormatError] unable to load info file")
	lacksArchive := strings.HasPrefix(status.Message, "[FileMissingError] unable to load info file")
	switch {
	case isReadable && len(info.Databases) > 0:
		return info, nil
	case status.Code == infoNoStanza || status.Code == infoEmptyStanza || lacksArchive:
		return backrest.Stanza{}, fmt.Errorf("the stanza %s: %w", stanza, backup.ErrNotFound)
	case isGarbled:
		return backrest.Stanza{}, fmt.Errorf("%w, or its backup.info or archive.info is damaged", backup.ErrWrongKey)
	}
	err = fmt.Errorf("pgbackrest info: %s", backrest.Summarize(status.Message, r.config.location.secrets))
	if strings.Contains(status.Message, "HTTP request failed with 403") {
		err = fmt.Errorf("access is denied; check the credentials and their permissions: %w", err)
	}
	return backrest.Stanza{}, err
}

func (r *repository) findBackup(ctx context.Context, label string) (backup.Backup, error) {
	info, err := r.readInfo(ctx)
	if err != nil {
		return backup.Backup{}, err
	}
	for _, b := range info.Backups {
		if b.Label == label {
			return info.Describe(b), nil
		}
	}
	return backup.Backup{}, fmt.Errorf("the backup %q: %w", label, backup.ErrNotFound)
}
