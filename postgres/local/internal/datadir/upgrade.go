package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// UpgradeFile is the file in StateDir that holds the UpgradeRecord.
const UpgradeFile = "upgrade.json"

// UpgradeRecord is the durable state of a major upgrade.
type UpgradeRecord struct {
	feature.UpgradeState
	DataDir string `json:"data_dir"` // without symbolic links, which dangle while the directory is renamed
	BinDir  string `json:"bin_dir"`  // of the new version
	ByClone bool   `json:"by_clone,omitempty"`
}

// ReadUpgradeRecord reads UpgradeFile. The record is zero if there is no such file.
func (d *Dir) ReadUpgradeRecord() (UpgradeRecord, error) {
	var record UpgradeRecord
	path := filepath.Join(d.StateDir, UpgradeFile)
	content, err := fsutil.ReadHead(path, fsutil.SmallFileLimit)
	if errors.Is(err, fs.ErrNotExist) {
		return record, nil
	}
	if err == nil {
		err = json.Unmarshal(content, &record)
	}
	if err != nil {
		return UpgradeRecord{}, fmt.Errorf("the state of a major upgrade in %s cannot be read: %w", path, fsutil.StripPathFromError(err))
	}
	return record, nil
}

// CheckNotUpgrading returns an error while the data directory belongs to a major upgrade, and may be missing.
func (d *Dir) CheckNotUpgrading() error {
	if !fsutil.Exists(filepath.Join(d.StateDir, UpgradeFile)) {
		return nil
	}
	record, err := d.ReadUpgradeRecord()
	switch record.Phase {
	case feature.UpgradeNone, feature.UpgradePrepared, feature.UpgradeCommitted:
		return err
	}
	return fmt.Errorf("an upgrade to PostgreSQL %d is in progress", record.ToMajor)
}

// MayHaveOldVersionData reports whether the data directory may still be of the old version although the new programs are in
// use.
func (d *Dir) MayHaveOldVersionData(record UpgradeRecord) bool {
	_, outdated := d.ReadMarker(OutdatedMarker)
	return outdated || record.Phase == feature.UpgradeCommitting
}
