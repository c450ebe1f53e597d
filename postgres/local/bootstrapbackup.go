package local

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
)

// fromBackup is the text of markInitdb while a cluster is bootstrapped from a backup directly in the data directory.
const fromBackup = "from a backup"

// restoreCluster bootstraps a cluster from a backup. Like initdb, it leaves a cleanly shut down primary data directory
// with the configured superuser. Until then the server accepts no connections, has no upstream and archives nothing.
//
// A cluster that is restored under another name gets a new identity; see resetClusterIdentity.
func (s *Server) restoreCluster(ctx context.Context, m postgres.Method, progress func(postgres.Progress)) error {
	ownConfig := fsutil.Exists(s.configFile()) || fsutil.Exists(s.baseConfigFile()) // user-provided, in a separate ConfigDir
	if err := errors.Join(s.removeUnfinished(), s.mark(markInitdb, fromBackup)); err != nil {
		return err
	}
	report := func(p postgres.Progress) {
		if p.Method = m.Name; progress != nil {
			progress(p)
		}
	}
	report(postgres.Progress{})
	external, err := s.fetchCluster(ctx, m, ownConfig, report)
	if err == nil {
		err = errors.Join(external.swap(s, s.cfg.DataDir), writeStandbySignal(s.cfg.DataDir, ""))
	}
	if err != nil {
		err = errors.Join(err, external.remove())
		if empty := fsutil.RemoveContent(s.cfg.DataDir); !errors.Is(empty, fs.ErrNotExist) {
			err = errors.Join(err, empty)
		}
	}
	return errors.Join(err, s.unmark(markInitdb))
}

// fetchCluster restores and recovers the backup. A built-in method stages tablespaces in the returned directories.
func (s *Server) fetchCluster(ctx context.Context, m postgres.Method, ownConfig bool,
	progress func(postgres.Progress)) (externalDirs, error) {
	var recovery map[string]string
	var external externalDirs
	var err error
	if m.Command() != "" {
		recovery, err = s.restoreWithScript(ctx, m)
	} else {
		recovery, external, err = s.restoreWithBackRest(ctx, m, progress)
	}
	if err == nil {
		err = s.recoverCluster(ctx, m, ownConfig, recovery)
	}
	return external, err
}

// recoverCluster turns the backup in the data directory into a new cluster.
func (s *Server) recoverCluster(ctx context.Context, m postgres.Method, ownConfig bool,
	recovery map[string]string) error {
	c, err := s.controlOf(s.cfg.DataDir)
	if err != nil {
		return fmt.Errorf("the method did not produce a valid data directory: %w", err)
	}
	if c.CatalogMajor != s.version {
		return fmt.Errorf("%w: the backup is from PostgreSQL %d, but the binaries are version %d", postgres.ErrMajor,
			c.CatalogMajor, s.version)
	}
	other := s.needsNewIdentity(m)
	if err := errors.Join(restrictMode(s.cfg.DataDir), s.restoreConfigs()); err != nil {
		return err
	}
	// Disable ALTER SYSTEM settings during recovery: they may require resources that this machine lacks.
	set := pgconf.ReadAutoConf(s.cfg.DataDir)
	maps.DeleteFunc(set, func(name, _ string) bool {
		return pgconf.IsRecoveryParameter(name) || other && strings.HasPrefix(name, "archive_")
	})
	auto := s.data("postgresql.auto.conf")
	if _, err := fsutil.WriteFile(auto, nil, s.fileMode()); err != nil {
		return err
	}
	if err := s.recoverIsolated(ctx, c, recovery); err != nil {
		return err
	}
	if other {
		if err := s.resetClusterIdentity(ctx, ownConfig); err != nil {
			return err
		}
	}
	if err := s.resetSuperuser(ctx, other); err != nil {
		return err
	}
	if _, err := fsutil.WriteFile(auto, []byte(pgconf.FormatAutoConf(set)), s.fileMode()); err != nil {
		return err
	}
	// The new cluster has its own dynamic configuration, and this server never ran with the old settings.
	for _, name := range []string{"patroni.dynamic.json", "postmaster.opts"} {
		if err := fsutil.RemoveFile(s.data(name)); err != nil {
			return err
		}
	}
	if !ownConfig {
		if err := s.adoptAccessFiles(); err != nil {
			return err
		}
	}
	hba := filepath.Join(s.cfg.ConfigDir, "pg_hba.conf")
	if !fsutil.Exists(hba) {
		return nil // the settings must provide pg_hba
	}
	return fsutil.AppendLines(hba, s.cfg.BootstrapHBA...)
}

// adoptAccessFiles makes the backup's pg_hba.conf and pg_ident.conf the new cluster's originals, which apply when the
// settings define no lines. If they stayed marked as generated, the source cluster's older originals would apply
// instead, without the lines appended here.
func (s *Server) adoptAccessFiles() error {
	for _, name := range []string{"pg_hba.conf", "pg_ident.conf"} {
		path := filepath.Join(s.cfg.ConfigDir, name)
		err := errors.Join(fsutil.RemoveFile(path+originalSuffix), fsutil.RemoveFile(s.data(name+originalSuffix+".backup")))
		if err != nil {
			return err
		}
		content, err := os.ReadFile(path)
		if err != nil || !pgconf.IsGenerated(string(content)) {
			continue // it is user-written, or the settings must provide it
		}
		lines := slices.DeleteFunc(strings.SplitAfter(string(content), "\n"), func(line string) bool {
			return strings.HasPrefix(line, "#")
		})
		if _, err := fsutil.WriteFile(path, []byte(strings.Join(lines, "")), s.fileMode()); err != nil {
			return err
		}
	}
	return nil
}

// restoreWithBackRest restores a pgBackRest backup into the data directory and returns its recovery parameters.
func (s *Server) restoreWithBackRest(ctx context.Context, m postgres.Method,
	progress func(postgres.Progress)) (map[string]string, externalDirs, error) {
	b, err := backRestOf(m)
	if err != nil {
		return nil, nil, err
	}
	last, err := b.last(ctx, s)
	if err == nil {
		err = s.checkSpaceForBackup(last)
	}
	if err != nil {
		return nil, nil, err
	}
	external, err := s.planExternalDirs(s.tablespacesOf(b, last), last.systemID)
	if err == nil {
		err = errors.Join(external.remove(), os.MkdirAll(s.cfg.DataDir, 0o700))
	}
	if err != nil {
		return nil, nil, err
	}
	last.Label = "" // pgBackRest selects the backup by the recovery target
	b.recovery["restore_command"] = b.restoreCommand(s.cfg.DataDir)
	return b.recovery, external, s.restoreBackup(ctx, b, last, s.cfg.DataDir, external, progress, b.target()...)
}

// restoreWithScript runs a custom bootstrap script and returns the recovery parameters. Nil means that only the WAL in the
// backup is replayed.
func (s *Server) restoreWithScript(ctx context.Context, m postgres.Method) (map[string]string, error) {
	given := maps.Clone(m.Section)
	for _, name := range []string{"command", "no_params", "keep_existing_recovery_conf", "recovery_conf", "scope",
		"datadir"} {
		delete(given, name)
	}
	args := arguments(given)
	if !m.Has("no_params") {
		args = append([]string{"--scope=" + s.cfg.Scope, "--datadir=" + s.cfg.DataDir}, args...)
	}
	if err := s.runUserCommand(ctx, m.Command(), args, nil); err != nil {
		return nil, err
	}
	prepared := fsutil.Exists(s.data("recovery.signal")) || fsutil.Exists(s.data("standby.signal"))
	switch conf, given := m.Section["recovery_conf"].(map[string]any); {
	case given:
		out := map[string]string{}
		for name, value := range conf {
			if value != nil {
				out[strings.ToLower(name)] = fmt.Sprint(value)
			}
		}
		return out, nil
	case m.Has("keep_existing_recovery_conf") && prepared:
		if err := s.restoreConfigs(); err != nil {
			return nil, err
		}
		return s.readRecoveryParameters(ctx)
	}
	return nil, nil
}

// needsNewIdentity reports whether the restored data must get a new identity. The original cluster may still be running, and
// only it may write to its archive. A script may instead be restoring a lost cluster, which is recognized by an
// unchanged cluster_name.
func (s *Server) needsNewIdentity(m postgres.Method) bool {
	if m.Command() == "" {
		return !m.Has("same_cluster")
	}
	for _, name := range []string{".conf", ".conf.backup"} {
		content, err := os.ReadFile(s.data(s.cfg.ConfigBaseName + name))
		if err != nil {
			continue
		}
		for _, line := range pgconf.Parse(string(content)) {
			if line.Name == "cluster_name" && line.Value == s.cfg.Scope {
				return false
			}
		}
	}
	return true
}

// resetClusterIdentity gives the data a new system identifier, resets it to timeline 1, and removes the original's slots and
// archive settings. Neither the original's members nor pgBackRest can then mistake it for the original.
func (s *Server) resetClusterIdentity(ctx context.Context, ownConfig bool) error {
	path := s.data("global", "pg_control")
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	order := binary.NativeEndian
	at, known := layoutOf(order.Uint32(data[atVersion:]))
	if !known {
		return errors.New("unsupported pg_control format")
	}
	if _, err := rand.Read(data[atSystemID : atSystemID+8]); err != nil {
		return err
	}
	id := order.Uint64(data[atSystemID:])>>1 | 1<<62 // 19 digits, like every system identifier
	order.PutUint64(data[atSystemID:], id)
	order.PutUint32(data[atTimeline:], 1)
	order.PutUint32(data[atTimeline+4:], 1)
	order.PutUint32(data[at.crc:], crc32.Checksum(data[:at.crc], crc32.MakeTable(crc32.Castagnoli)))
	if _, err := fsutil.WriteFile(path, data, s.fileMode()); err != nil {
		return err
	}
	histories, _ := filepath.Glob(filepath.Join(fsutil.GlobEscape(s.data("pg_wal")), "*.history"))
	for _, file := range histories {
		err = errors.Join(err, os.Remove(file))
	}
	if err = errors.Join(err, fsutil.RemoveContent(s.data("pg_replslot"))); err != nil {
		return err
	}
	// WAL pages contain the system identifier too.
	reset := filepath.Join(filepath.Dir(s.programs["postgres"]), "pg_resetwal")
	if _, err := s.run(ctx, tool{program: reset, args: []string{"-D", s.cfg.DataDir}}); err != nil {
		return fmt.Errorf("assign a new system identifier: %w", err)
	}
	s.log.InfoContext(ctx, "assigned a new system identifier to the restored cluster", "system_identifier", id)
	if ownConfig || s.cfg.CustomConf != "" {
		return nil
	}
	file := s.baseConfigFile()
	if !fsutil.Exists(file) {
		file = s.configFile()
	}
	archives := func(l pgconf.Line) bool {
		return strings.HasPrefix(l.Name, "archive_") || strings.HasPrefix(l.Name, "include")
	}
	if content, err := os.ReadFile(file); err != nil || !slices.ContainsFunc(pgconf.Parse(string(content)), archives) {
		return nil
	}
	return fsutil.AppendLines(file, "# Archiving is disabled so that this cluster does not write to the archive of the cluster "+
		"that it was restored from.",
		"archive_mode = off", "archive_command = ''")
}
