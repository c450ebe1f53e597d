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
)

// fromBackup is the text of markInitdb while a backup becomes a new cluster in the data directory itself.
const fromBackup = "from a backup"

// restoreCluster makes a new cluster from a backup, and leaves what initdb leaves: a data directory that was shut down
// in order, as a primary's, with the superuser of the configuration. Until then only this call knows of it: nobody can
// connect to it, and it neither follows nor archives anything.
//
// A cluster that is restored under another name is another cluster (otherCluster).
func (s *Server) restoreCluster(ctx context.Context, m postgres.Method, progress func(postgres.Progress)) error {
	ownConfig := exists(s.configFile()) || exists(s.baseConfigFile()) // in a folder of their own, the operator's
	if err := errors.Join(s.removeUnfinished(), s.mark(markInitdb, fromBackup)); err != nil {
		return err
	}
	report := func(p postgres.Progress) {
		if p.Method = m.Name; progress != nil {
			progress(p)
		}
	}
	report(postgres.Progress{})
	outside, err := s.fetchCluster(ctx, m, ownConfig, report)
	if err == nil {
		err = errors.Join(outside.swap(s, s.cfg.DataDir), makeSignal(s.cfg.DataDir, ""))
	}
	if err != nil {
		err = errors.Join(err, outside.remove())
		if empty := removeContent(s.cfg.DataDir); !errors.Is(empty, fs.ErrNotExist) {
			err = errors.Join(err, empty)
		}
	}
	return errors.Join(err, s.unmark(markInitdb))
}

// fetchCluster has the tablespaces of a built-in method in folders of their own until all is well.
func (s *Server) fetchCluster(ctx context.Context, m postgres.Method, ownConfig bool,
	progress func(postgres.Progress)) (outsideDirs, error) {
	var recovery map[string]string
	var outside outsideDirs
	var err error
	if m.Command() != "" {
		recovery, err = s.scriptedBackup(ctx, m)
	} else {
		recovery, outside, err = s.storedBackup(ctx, m, progress)
	}
	if err == nil {
		err = s.recoverCluster(ctx, m, ownConfig, recovery)
	}
	return outside, err
}

// recoverCluster makes a new cluster of the backup in the data directory.
func (s *Server) recoverCluster(ctx context.Context, m postgres.Method, ownConfig bool,
	recovery map[string]string) error {
	c, err := s.controlOf(s.cfg.DataDir)
	if err != nil {
		return fmt.Errorf("what it left is no cluster: %w", err)
	}
	if c.CatalogMajor != s.version {
		return fmt.Errorf("%w: its data is of PostgreSQL %d and the programs are of %d", postgres.ErrMajor,
			c.CatalogMajor, s.version)
	}
	other := s.isAnother(m)
	if err := errors.Join(keepOthersOut(s.cfg.DataDir), s.restoreConfigs()); err != nil {
		return err
	}
	// What was set with ALTER SYSTEM does not count meanwhile: it may ask for what this machine has not got.
	set := altered(s.cfg.DataDir)
	maps.DeleteFunc(set, func(name, _ string) bool {
		return isRecoveryParameter(name) || other && strings.HasPrefix(name, "archive_")
	})
	auto := s.data("postgresql.auto.conf")
	if _, err := writeFile(auto, nil, s.fileMode()); err != nil {
		return err
	}
	if err := s.finishBackup(ctx, c, recovery); err != nil {
		return err
	}
	if other {
		if err := s.otherCluster(ctx, ownConfig); err != nil {
			return err
		}
	}
	if err := s.makeSuperuser(ctx, other); err != nil {
		return err
	}
	if _, err := writeFile(auto, []byte(autoConf(set)), s.fileMode()); err != nil {
		return err
	}
	// The dynamic configuration is the new cluster's, and nothing of this server's ran with the old settings.
	for _, name := range []string{"patroni.dynamic.json", "postmaster.opts"} {
		if err := removeFile(s.data(name)); err != nil {
			return err
		}
	}
	if !ownConfig {
		if err := s.ownAccessFiles(); err != nil {
			return err
		}
	}
	hba := filepath.Join(s.cfg.ConfigDir, "pg_hba.conf")
	if !exists(hba) {
		return nil // the settings have to have it
	}
	return appendLines(hba, s.cfg.BootstrapHBA...)
}

// ownAccessFiles makes pg_hba.conf and pg_ident.conf as the backup has them those of the new cluster: what is in force
// when its settings have no lines. Left as a generated file, another one would count, from before the original's
// settings had lines, and not what is appended here.
func (s *Server) ownAccessFiles() error {
	for _, name := range []string{"pg_hba.conf", "pg_ident.conf"} {
		path := filepath.Join(s.cfg.ConfigDir, name)
		err := errors.Join(removeFile(path+originalSuffix), removeFile(s.data(name+originalSuffix+".backup")))
		if err != nil {
			return err
		}
		content, err := os.ReadFile(path)
		if err != nil || !isGenerated(string(content)) {
			continue // it is there as it was written, or the settings have to have it
		}
		lines := slices.DeleteFunc(strings.SplitAfter(string(content), "\n"), func(line string) bool {
			return strings.HasPrefix(line, "#")
		})
		if _, err := writeFile(path, []byte(strings.Join(lines, "")), s.fileMode()); err != nil {
			return err
		}
	}
	return nil
}

// storedBackup has pgBackRest put a backup into the data directory, and says with which parameters its recovery is to
// go.
func (s *Server) storedBackup(ctx context.Context, m postgres.Method,
	progress func(postgres.Progress)) (map[string]string, outsideDirs, error) {
	b, err := backRestOf(m)
	if err != nil {
		return nil, nil, err
	}
	last, err := b.last(ctx, s)
	if err == nil {
		err = s.roomForBackup(last)
	}
	if err != nil {
		return nil, nil, err
	}
	outside, err := s.planOutside(s.tablespacesOf(b, last), last.systemID)
	if err == nil {
		err = errors.Join(outside.remove(), os.MkdirAll(s.cfg.DataDir, 0o700))
	}
	if err != nil {
		return nil, nil, err
	}
	last.Label = "" // pgBackRest chooses by the target
	b.recovery["restore_command"] = b.restoreCommand(s.cfg.DataDir)
	return b.recovery, outside, s.restoreBackup(ctx, b, last, s.cfg.DataDir, outside, progress, b.target()...)
}

// scriptedBackup has a script put a backup into the data directory, and says how its recovery is to go: with the
// parameters, or, when they are nil, with what WAL it brought (reference section 5.3).
func (s *Server) scriptedBackup(ctx context.Context, m postgres.Method) (map[string]string, error) {
	given := maps.Clone(m.Section)
	for _, name := range []string{"command", "no_params", "keep_existing_recovery_conf", "recovery_conf", "scope",
		"datadir"} {
		delete(given, name)
	}
	args := arguments(given)
	if !m.Has("no_params") {
		args = append([]string{"--scope=" + s.cfg.Scope, "--datadir=" + s.cfg.DataDir}, args...)
	}
	if err := s.runLine(ctx, m.Command(), args, nil); err != nil {
		return nil, err
	}
	prepared := exists(s.data("recovery.signal")) || exists(s.data("standby.signal"))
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
		return s.recoveryAsItStands(ctx)
	}
	return nil, nil
}

// isAnother reports whether the restored data is to be a cluster of its own, and no longer the one that it was taken
// from: that may live on, with an archive that it alone may write into. A script may also bring a cluster back that was
// lost, which its data shows by the same name.
func (s *Server) isAnother(m postgres.Method) bool {
	if m.Command() == "" {
		return !m.Has("same_cluster")
	}
	for _, name := range []string{".conf", ".conf.backup"} {
		content, err := os.ReadFile(s.data(s.cfg.ConfigBaseName + name))
		if err != nil {
			continue
		}
		for _, line := range parseConf(string(content)) {
			if line.name == "cluster_name" && line.value == s.cfg.Scope {
				return false
			}
		}
	}
	return true
}

// otherCluster makes the data a cluster of its own: with a new system identifier, on timeline 1, without the original's
// archive, slots and subscriptions. So no member of the original takes it for one of theirs, nor pgBackRest its WAL for
// the original's.
func (s *Server) otherCluster(ctx context.Context, ownConfig bool) error {
	path := s.data("global", "pg_control")
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	order := binary.NativeEndian
	at, known := layoutOf(order.Uint32(data[atVersion:]))
	if !known {
		return errors.New("the format of pg_control is not known")
	}
	if _, err := rand.Read(data[atSystemID : atSystemID+8]); err != nil {
		return err
	}
	id := order.Uint64(data[atSystemID:])>>1 | 1<<62 // 19 digits, as they all have
	order.PutUint64(data[atSystemID:], id)
	order.PutUint32(data[atTimeline:], 1)
	order.PutUint32(data[atTimeline+4:], 1)
	order.PutUint32(data[at.crc:], crc32.Checksum(data[:at.crc], crc32.MakeTable(crc32.Castagnoli)))
	if _, err := writeFile(path, data, s.fileMode()); err != nil {
		return err
	}
	histories, _ := filepath.Glob(filepath.Join(globEscape(s.data("pg_wal")), "*.history"))
	for _, file := range histories {
		err = errors.Join(err, os.Remove(file))
	}
	if err = errors.Join(err, removeContent(s.data("pg_replslot"))); err != nil {
		return err
	}
	// The pages of the WAL carry the identifier, too.
	reset := filepath.Join(filepath.Dir(s.programs["postgres"]), "pg_resetwal")
	if _, err := s.run(ctx, tool{program: reset, args: []string{"-D", s.cfg.DataDir}}); err != nil {
		return fmt.Errorf("a new system identifier: %w", err)
	}
	s.log.InfoContext(ctx, "the restored data is a cluster of its own", "system_identifier", id)
	if ownConfig || s.cfg.CustomConf != "" {
		return nil
	}
	file := s.baseConfigFile()
	if !exists(file) {
		file = s.configFile()
	}
	archives := func(l confLine) bool {
		return strings.HasPrefix(l.name, "archive_") || strings.HasPrefix(l.name, "include")
	}
	if content, err := os.ReadFile(file); err != nil || !slices.ContainsFunc(parseConf(string(content)), archives) {
		return nil
	}
	return appendLines(file, "# The archive of the cluster that this one was restored from is not this one's.",
		"archive_mode = off", "archive_command = ''")
}
