package backrest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Stanza describes a stanza in all repositories of a configuration.
type Stanza struct {
	// Databases has an entry for stanza-create and for every stanza-upgrade, oldest first. The reversal of an upgrade repeats
	// a system identifier.
	Databases []Database `json:"db"`
	Backups   []Backup   `json:"backup"` // oldest first
	Archives  []struct {
		Database DatabaseKey
		Max      string
	} `json:"archive"`
	Status Status
	Repos  []struct{ Status Status } `json:"repo"`
}

// Status says whether a stanza could be read. The command exits with status 0 whatever it fails to read.
type Status struct {
	Code    int
	Message string
}

// DatabaseKey identifies a Database.
type DatabaseKey struct {
	ID   int
	Repo int `json:"repo-key"`
}

// Database is one system identifier in one repository.
type Database struct {
	DatabaseKey
	SystemID json.Number `json:"system-id"`
	Version  string
}

// ArchiveDir returns the directory of the database's WAL, relative to the stanza's archive.
func (d Database) ArchiveDir() string { return fmt.Sprintf("%s-%d", d.Version, d.ID) }

// Major returns the major version of PostgreSQL.
func (d Database) Major() int {
	major, _ := strconv.Atoi(d.Version)
	return major
}

// Backup describes a complete backup.
type Backup struct {
	Label       string
	Database    DatabaseKey
	Archive     struct{ Start, Stop string }  // the names of WAL segments
	LSN         struct{ Start, Stop wal.LSN } // zero if an old version of pgBackRest has taken the backup
	Timestamp   struct{ Start, Stop int64 }
	HasBadPages bool `json:"error"`
	Info        struct {
		Size       int64
		Repository struct {
			Delta        int64
			BlockMapSize *int64 `json:"size-map"` // only in a block incremental backup
		}
	}
	Tablespaces []Tablespace `json:"tablespace"` // only with --set
}

// Tablespace is a tablespace in a backup.
type Tablespace struct {
	Name        string
	OID         uint32
	Destination string
}

// ParseInfo parses the output of info --output=json for one stanza.
func ParseInfo(out []byte) (Stanza, error) {
	// A message may quote what a wrong key has decrypted, without escaping it.
	out = bytes.Map(func(r rune) rune { return max(r, ' ') }, out)
	var stanzas []Stanza
	if err := json.Unmarshal(out, &stanzas); err != nil {
		return Stanza{}, fmt.Errorf("parse the output of pgbackrest info: %w", err)
	}
	if len(stanzas) != 1 {
		return Stanza{}, fmt.Errorf("pgbackrest info describes %d stanzas, expected one", len(stanzas))
	}
	return stanzas[0], nil
}

// CurrentDatabase returns the last of s.Databases, which must not be empty.
func (s Stanza) CurrentDatabase() Database { return s.Databases[len(s.Databases)-1] }

// DatabaseOf returns the database of a backup, or the zero value.
func (s Stanza) DatabaseOf(b Backup) Database { return s.database(b.Database) }

func (s Stanza) database(key DatabaseKey) Database {
	if i := slices.IndexFunc(s.Databases, func(d Database) bool { return d.DatabaseKey == key }); i >= 0 {
		return s.Databases[i]
	}
	return Database{}
}

// lastSegment returns the name of the last WAL segment of a backup's cluster in any repository, or "".
func (s Stanza) lastSegment(b Backup) (name string) {
	for _, a := range s.Archives {
		if s.database(a.Database).SystemID == s.DatabaseOf(b).SystemID {
			name = max(name, a.Max)
		}
	}
	return name
}

// Describe converts one of s.Backups.
func (s Stanza) Describe(b Backup) backup.Backup {
	d := s.DatabaseOf(b)
	// The label of a dependent backup begins with that of its full backup.
	base, _, isDependent := strings.Cut(b.Label, "_")
	if !isDependent {
		base = ""
	}
	return backup.Backup{
		Label:       b.Label,
		Base:        base,
		SystemID:    d.SystemID.String(),
		Major:       d.Major(),
		Start:       wal.Position{Timeline: TimelineOf(b.Archive.Start), LSN: b.LSN.Start},
		Stop:        wal.Position{Timeline: TimelineOf(b.Archive.Stop), LSN: b.LSN.Stop},
		StartedAt:   time.Unix(b.Timestamp.Start, 0).UTC(),
		StoppedAt:   time.Unix(b.Timestamp.Stop+1, 0).UTC(),
		Size:        b.Info.Size,
		StoredSize:  b.Info.Repository.Delta,
		HasBadPages: b.HasBadPages,

		BlockIncremental: b.Info.Repository.BlockMapSize != nil,
	}
}

// TimelineOf returns the timeline in the name of a WAL segment, or 0.
func TimelineOf(segment string) wal.Timeline {
	var timeline uint32
	_, _ = fmt.Sscanf(segment, "%8X", &timeline)
	return wal.Timeline(timeline)
}
