package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// configFileNames returns the files that are kept as .backup copies in the data directory.
func (d *Dir) configFileNames() []string {
	return []string{d.ConfigBaseName + ".conf", d.ConfigBaseName + ".base.conf", "pg_hba.conf", "pg_ident.conf",
		"pg_hba.conf" + OriginalSuffix, "pg_ident.conf" + OriginalSuffix}
}

// BackUpConfigFiles copies the configuration files into the data directory after a start, so that clones include them.
func (d *Dir) BackUpConfigFiles() error {
	for _, name := range d.configFileNames() {
		content, err := os.ReadFile(filepath.Join(d.ConfigDir, name))
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err == nil {
			_, err = atomicfile.WriteIfChanged(d.Join(name+".backup"), content, d.FileMode())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// RestoreConfigFiles restores missing configuration files from their .backup copies or, after initdb with a separate
// ConfigDir, from the data directory.
func (d *Dir) RestoreConfigFiles() error {
	if err := os.MkdirAll(d.ConfigDir, 0o700); err != nil {
		return fmt.Errorf("create configuration directory: %w", err)
	}
	for _, name := range d.configFileNames() {
		path := filepath.Join(d.ConfigDir, name)
		if fsutil.Exists(path) {
			continue
		}
		for _, from := range []string{d.Join(name + ".backup"), d.Join(name)} {
			content, err := os.ReadFile(from)
			if err != nil {
				continue
			}
			if _, err := atomicfile.WriteIfChanged(path, content, d.FileMode()); err != nil {
				return err
			}
			break
		}
	}
	return nil
}

// ResolveConfigPath resolves path relative to ConfigDir.
func (d *Dir) ResolveConfigPath(path string) string {
	return filepath.Clean(fsutil.Resolve(d.ConfigDir, path))
}

// Suffixes under which a manually edited file is preserved before pgregent overwrites it.
const (
	// OriginalSuffix marks the operator's own file, saved before the settings replaced it. That file applies again,
	// also on clones, when the settings no longer define lines.
	OriginalSuffix = ".original"
	RefusedSuffix  = ".refused" // an edit that was rejected
	EditedSuffix   = ".edited"  // an edit of a generated file
)

// ConfigFile returns the path of postgresql.conf.
func (d *Dir) ConfigFile() string {
	return filepath.Join(d.ConfigDir, d.ConfigBaseName+".conf")
}

// BaseConfigFile returns the path of postgresql.base.conf.
func (d *Dir) BaseConfigFile() string {
	return filepath.Join(d.ConfigDir, d.ConfigBaseName+".base.conf")
}

// These entries of the data directory keep consumers from logical slots during a promotion; see package slots. postgresql.conf
// includes the file, which is normally empty. Backups and pg_rewind skip the directory because of its prefix.
const (
	DecodingGateFile = "pgregent.decoding.conf"
	DecodingGateDir  = "pgsql_tmp.pgregent-slots-are-being-blocked"
)

// SyncStandbysFileName returns the name of the included file that holds only synchronous_standby_names. A separate file
// lets the value change without a dry run and survive restarts of the agent and the server.
func (d *Dir) SyncStandbysFileName() string { return d.ConfigBaseName + ".sync.conf" }
