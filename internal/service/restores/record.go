package restores

import (
	"bytes"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// record is what the member saves of a job, in a file that is named after the ID.
type record struct {
	api.Copy
	// Attempts counts how often the work has begun.
	Attempts int `json:"attempts,omitempty"`
}

var recordFormat = versioned.Format{Name: "a request for a restored copy", Version: 1}

func (r *record) fail(why string) {
	r.State = api.CopyFailed
	r.Error = why
	r.Progress = ""
	r.ConnString = ""
}

func (r record) encode() []byte {
	data, _ := recordFormat.Marshal(r) // A record consists of plain values, so this cannot fail.
	return data
}

func (s *Service) path(id string) string { return filepath.Join(s.Dir, id+".json") }

func (s *Service) save(r record) error {
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(s.path(r.ID), r.encode(), 0o600)
}

func (s *Service) forget(id string) error { return atomicfile.Remove(s.path(id)) }

// load returns the saved records. It skips unreadable ones, whose copies are then removed like any that has no record.
func (s *Service) load() (records []record) {
	entries, _ := os.ReadDir(s.Dir) // The directory is missing on most members.
	for _, e := range entries {
		if atomicfile.IsTemporary(e.Name()) {
			continue
		}
		var r record
		data, err := os.ReadFile(filepath.Join(s.Dir, e.Name()))
		if err == nil {
			err = recordFormat.Unmarshal(data, &r)
		}
		if err != nil {
			s.Log.Warn("failed to read the record of a restored copy", "path", filepath.Join(s.Dir, e.Name()), "error", err)
			continue
		}
		records = append(records, r)
	}
	return records
}

// update changes a job's record and saves it, unless the job has been removed. If it cannot be saved, a restart repeats a step.
func (s *Service) update(j *job, change func(*record)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := j.encode()
	change(&j.record)
	if s.jobs[j.ID] != j || bytes.Equal(before, j.encode()) {
		return
	}
	if err := s.save(j.record); err != nil {
		s.Log.Warn("failed to save the record of a restored copy", "id", j.ID, "error", err)
	}
}
