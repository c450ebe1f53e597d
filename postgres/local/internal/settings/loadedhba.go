package settings

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/pg/pghba"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
)

// PostgreSQL does not show the pg_hba rules that it has loaded: pg_hba_file_rules reads the file. They are therefore inferred
// from when the file changed and when the server last loaded its configuration.

const (
	// hbaRetention is how long a replaced version is still reported. A backend keeps the rules with which it was started, so
	// the version applies to connections that are being established.
	hbaRetention = 5 * time.Second
	// hbaLoadTimeout bounds the query for an hbaLoad.
	hbaLoadTimeout = time.Second
	// fileTimeLag is by how much the time of a file can precede its change. Linux takes it from a clock that ticks every 1 to 10 ms.
	fileTimeLag = 20 * time.Millisecond
)

// hbaLoadSQL returns an hbaLoad. A line that prevents loading has no type; the column error also holds mere warnings. PostgreSQL
// does not load a file without rules either. It rejects postgresql.conf as a whole for a syntax error or an unknown parameter, and
// then no setting is marked as applied. A file that has changed since the last load may have had such an error.
// See test/upstream/reload-time-misses-hba.sh.
const hbaLoadSQL = `SELECT json_build_object('Path', current_setting('hba_file'), 'At', pg_conf_load_time(),
	'IsReload', pg_conf_load_time() > pg_postmaster_start_time(),
	'IsValid', (SELECT coalesce(bool_and(type IS NOT NULL), false) FROM pg_hba_file_rules),
	'MayBeLater', (SELECT NOT coalesce(bool_or(applied), false) OR max((pg_stat_file(sourcefile, true)).change) > pg_conf_load_time()
		FROM pg_file_settings))`

var errHBAUnknown = errors.New("PostgreSQL may be using an earlier version of pg_hba.conf: correct any errors in it and in " +
	"postgresql.conf, then reload PostgreSQL")

// hbaFile is the result of one read of pg_hba.conf.
type hbaFile struct {
	text      string
	changedAt time.Time
	readAt    time.Time
}

// hbaLoad is what the server reports about pg_hba.conf.
type hbaLoad struct {
	Path     string
	At       time.Time // when the postmaster last tried to load the file
	IsReload bool      // whether that was after its start
	IsValid  bool      // whether the present file can be loaded
	// MayBeLater reports that postgresql.conf may have been rejected since At. Such a reload loads pg_hba.conf without advancing At.
	MayBeLater bool
}

// hbaVersions tracks the versions of pg_hba.conf that the server may be using. The zero value knows of none.
type hbaVersions struct {
	file hbaFile
	// unchangedAt is the last read before the file changed.
	unchangedAt time.Time
	// isLoaded reports that the server has provably loaded file.
	isLoaded bool
	// isChecked reports that the server has been asked about its last load since file changed.
	isChecked bool
	// isComplete reports that the version in use is among versions.
	isComplete bool
	// versions maps each text to when it was found to be replaced, or to the zero time.
	versions map[string]time.Time
}

// recordFile records a read of the file. The server may load that version at any time.
func (h *hbaVersions) recordFile(f hbaFile) {
	if f.text != h.file.text || !f.changedAt.Equal(h.file.changedAt) {
		h.unchangedAt = h.file.readAt
		h.isLoaded = false
		h.isChecked = false
	}
	h.file = f
	if h.versions == nil {
		h.versions = map[string]time.Time{}
	}
	h.versions[f.text] = time.Time{}
}

// recordLoad records what the server reported while the file was unchanged.
func (h *hbaVersions) recordLoad(load hbaLoad) {
	h.isChecked = true
	switch {
	case !load.At.After(h.unchangedAt):
		// The load precedes the change, even if the file's own time is older, as after a directory was replaced.
		h.isComplete = h.isComplete && !load.MayBeLater
	case !load.At.After(h.file.changedAt):
		h.isComplete = false // Between two reads, the server may have loaded a version that was never seen.
	case load.IsValid:
		h.isLoaded = true
		h.retireEarlierVersions()
	}
}

// retireEarlierVersions records that new connections are subject to no version but the present file.
func (h *hbaVersions) retireEarlierVersions() {
	h.isComplete = true
	for text, replacedAt := range h.versions {
		if text != h.file.text && replacedAt.IsZero() {
			h.versions[text] = h.file.readAt
		}
	}
}

// inEffect returns the versions that may be in effect as of the last read.
func (h *hbaVersions) inEffect() ([]string, error) {
	maps.DeleteFunc(h.versions, func(_ string, replacedAt time.Time) bool {
		return !replacedAt.IsZero() && h.file.readAt.Sub(replacedAt) >= hbaRetention
	})
	if !h.isComplete {
		return nil, errHBAUnknown
	}
	return slices.Sorted(maps.Keys(h.versions)), nil
}

// ReadHBA implements feature.AccessChecker. It queries the server only until that has provably loaded the present file. It repeats
// a reload that was too close to a change of the file to tell which came first.
func (m *Manager) ReadHBA(ctx context.Context) ([]string, error) {
	m.readingHBA.Lock()
	defer m.readingHBA.Unlock()
	pid, pidErr := m.dir.PostmasterPID()
	if pid == 0 || pid != m.hbaPID { // A change of hba_file takes effect only at a restart.
		m.hbaPID = pid
		m.hbaPath = m.configuredHBAPath()
		m.hba.isLoaded = false
	}
	if err := m.readHBAFile(); err != nil {
		return nil, err
	}
	var loadErr error
	if errors.Is(pidErr, postgres.ErrNotRunning) {
		m.hba.retireEarlierVersions()
	} else if !m.hba.isLoaded {
		loadErr = m.checkHBALoad(ctx)
	}
	versions, err := m.hba.inEffect()
	// A version that was never seen may be what rejects the query. A server that is starting admits no client.
	if isRejected := loadErr != nil && !errors.Is(loadErr, postgres.ErrStarting); isRejected && !m.hba.isChecked {
		err = errHBAUnknown
	}
	if err != nil {
		return nil, errors.Join(err, loadErr)
	}
	if !pghba.IsRestricted(m.hba.file.text) {
		return versions, nil
	}
	applied := m.LastApplied()
	if applied == nil {
		return nil, errors.New("pg_hba.conf is temporarily restricted to the cluster's own accounts")
	}
	return append(versions, applied.items[itemHBA]), nil
}

func (m *Manager) configuredHBAPath() string {
	configured := cmp.Or(pgconf.ReadAutoConf(m.dir.Path)["hba_file"], pgconf.ReadWithIncludes(m.dir.ConfigFile())["hba_file"])
	if configured != "" {
		return m.dir.ResolveConfigPath(configured)
	}
	_, path := m.accessFileParameterAndPath(itemHBA)
	return path
}

func (m *Manager) readHBAFile() error {
	readAt := time.Now()
	text, err := os.ReadFile(m.hbaPath)
	if err != nil {
		return err
	}
	file := hbaFile{text: string(text), readAt: readAt}
	// The times are taken after the read, so that they are not older than the text. The path may be a symbolic link.
	for _, stat := range []func(string) (os.FileInfo, error){os.Stat, os.Lstat} {
		info, err := stat(m.hbaPath)
		if err != nil {
			return err
		}
		if changedAt := changeTime(info); changedAt.After(file.changedAt) {
			file.changedAt = changedAt
		}
	}
	m.hba.recordFile(file)
	return nil
}

// checkHBALoad asks the server whether it has loaded the file that was just read. It opens a new connection, because only a new
// backend inherits the postmaster's load time.
func (m *Manager) checkHBALoad(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, hbaLoadTimeout)
	defer cancel()
	before := m.hba.file
	var load hbaLoad
	if err := m.client.LocalConnector(nil).QueryJSON(ctx, "", &load, hbaLoadSQL); err != nil {
		return err
	}
	if load.Path != m.hbaPath { // The earlier reads may have been of another file.
		m.hbaPath = load.Path
		m.hba.file = hbaFile{}
		m.hba.isComplete = false
	}
	if err := m.readHBAFile(); err != nil {
		return err
	}
	isUnchanged := m.hba.file.text == before.text && m.hba.file.changedAt.Equal(before.changedAt)
	// A later time may be that of the backend's own reload, which follows the postmaster's.
	if !isUnchanged || !load.At.Before(before.readAt) {
		return nil
	}
	if m.mayPrecedeChange(load, before.changedAt) {
		m.hba.isComplete = false
		return m.signalReload() // The next call then knows the rules.
	}
	m.hba.recordLoad(load)
	return nil
}

// mayPrecedeChange reports whether another program's reload, although later than the time of the file, may have come before its change.
func (m *Manager) mayPrecedeChange(load hbaLoad, changedAt time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	isForeign := load.IsReload && m.reloadedAt.Before(changedAt)
	return isForeign && load.At.After(changedAt) && load.At.Sub(changedAt) < fileTimeLag
}
