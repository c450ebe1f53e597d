package pgbackrest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

// stanzaInfo is the output of the command info.
type stanzaInfo struct {
	// Databases has an entry for stanza-create and for every stanza-upgrade, oldest first. The reversal of an upgrade repeats
	// a system identifier.
	Databases []database   `json:"db"`
	Backups   []backupInfo `json:"backup"`
	Repos     []struct {
		Status struct {
			Code    int
			Message string
		}
	} `json:"repo"`
}

type database struct {
	ID       int
	SystemID json.Number `json:"system-id"`
	Version  string
}

// archiveDir returns the directory of the database's WAL, relative to archiveRoot.
func (d database) archiveDir() string { return fmt.Sprintf("%s-%d", d.Version, d.ID) }

func (d database) major() int {
	major, _ := strconv.Atoi(d.Version)
	return major
}

type backupInfo struct {
	Label       string
	Database    struct{ ID int }
	Archive     struct{ Start, Stop string }
	LSN         struct{ Start, Stop wal.LSN }
	Timestamp   struct{ Start, Stop int64 }
	HasBadPages bool `json:"error"`
	Info        struct {
		Size       int64
		Repository struct{ Delta int64 }
	}
	Tablespaces []struct { // only with --set
		Name string
		OID  uint32
	} `json:"tablespace"`
}

// Status codes in the output of info.
const (
	infoOK          = 0
	infoNoStanza    = 1
	infoNoBackups   = 2
	infoEmptyStanza = 3
)

// readInfo returns a stanza that has at least one database, or backup.ErrNotFound. The command exits with status 0 whatever
// it fails to read.
func (r *repository) readInfo(ctx context.Context, options ...string) (stanzaInfo, error) {
	out, err := r.request(ctx, append([]string{"info", stanzaOption, "--output=json"}, options...)...)
	if err != nil {
		return stanzaInfo{}, err
	}
	// A message may quote what a wrong key has decrypted, without escaping it.
	out = bytes.Map(func(r rune) rune { return max(r, ' ') }, out)
	var stanzas []stanzaInfo
	if err := json.Unmarshal(out, &stanzas); err != nil {
		return stanzaInfo{}, fmt.Errorf("parse the output of pgbackrest info: %w", err)
	}
	if len(stanzas) != 1 || len(stanzas[0].Repos) != 1 {
		return stanzaInfo{}, fmt.Errorf("pgbackrest info does not describe the stanza %s", stanza)
	}
	info, status := stanzas[0], stanzas[0].Repos[0].Status
	isReadable := status.Code == infoOK || status.Code == infoNoBackups
	// Which error a wrong key causes depends on whether its result happens to have valid padding.
	isGarbled := strings.HasPrefix(status.Message, "[CryptoError] unable to load info file") ||
		strings.HasPrefix(status.Message, "[FormatError] unable to load info file")
	switch {
	case isReadable && len(info.Databases) > 0:
		return info, nil
	case status.Code == infoNoStanza || status.Code == infoEmptyStanza:
		return stanzaInfo{}, fmt.Errorf("the stanza %s: %w", stanza, backup.ErrNotFound)
	case isGarbled:
		return stanzaInfo{}, backup.ErrWrongKey
	}
	return stanzaInfo{}, fmt.Errorf("pgbackrest info: %s", summarize(status.Message, r.config.location.secrets))
}

func (r *repository) findBackup(ctx context.Context, label string) (backup.Backup, error) {
	info, err := r.readInfo(ctx)
	if err != nil {
		return backup.Backup{}, err
	}
	for _, b := range info.Backups {
		if b.Label == label {
			return info.describe(b), nil
		}
	}
	return backup.Backup{}, fmt.Errorf("the backup %q: %w", label, backup.ErrNotFound)
}

func (s stanzaInfo) currentDatabase() database { return s.Databases[len(s.Databases)-1] }

func (s stanzaInfo) databaseOf(b backupInfo) database {
	if i := slices.IndexFunc(s.Databases, func(d database) bool { return d.ID == b.Database.ID }); i >= 0 {
		return s.Databases[i]
	}
	return database{}
}

func (s stanzaInfo) describe(b backupInfo) backup.Backup {
	d := s.databaseOf(b)
	// The label of a dependent backup begins with that of its full backup.
	base, _, isDependent := strings.Cut(b.Label, "_")
	if !isDependent {
		base = ""
	}
	return backup.Backup{
		Label:       b.Label,
		Base:        base,
		SystemID:    d.SystemID.String(),
		Major:       d.major(),
		Start:       wal.Position{Timeline: timelineOf(b.Archive.Start), LSN: b.LSN.Start},
		Stop:        wal.Position{Timeline: timelineOf(b.Archive.Stop), LSN: b.LSN.Stop},
		StartedAt:   time.Unix(b.Timestamp.Start, 0).UTC(),
		StoppedAt:   time.Unix(b.Timestamp.Stop+1, 0).UTC(),
		Size:        b.Info.Size,
		StoredSize:  b.Info.Repository.Delta,
		HasBadPages: b.HasBadPages,
	}
}

// timelineOf returns the timeline in the name of a WAL segment, or 0.
func timelineOf(segment string) wal.Timeline {
	var timeline uint32
	_, _ = fmt.Sscanf(segment, "%8X", &timeline)
	return wal.Timeline(timeline)
}
