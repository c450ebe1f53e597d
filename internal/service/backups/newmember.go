package backups

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/pgregent/pgregent/internal/format/redact"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
)

// The functions of this file do for a machine without an agent what Manager.Enable does for running members.

// SettingsForNewCluster returns the backup settings that q asks for, in a new cluster that otherwise has the settings s.
func SettingsForNewCluster(q api.EnableBackupsRequest, s protected.Settings) (_ protected.Backups, warnings []string, err error) {
	if name := archiveParameterIn(postgres.Settings{Parameters: s.Parameters}, archiveCommands); name != "" {
		return protected.Backups{}, nil, fmt.Errorf("%s is set, but backups would replace it; remove it first", name)
	}
	next, result, err := settingsFor(q, s)
	return next, result.Warnings, err
}

// CheckUnused returns an error unless a new cluster can use the repository. It leaves no file there.
func CheckUnused(ctx context.Context, repo backup.Repository) error {
	switch _, err := repo.Catalog(ctx); {
	case err == nil || errors.Is(err, backup.ErrWrongKey):
		return fmt.Errorf("%w; choose another path, or restore that cluster with `pgregent init --restore`", backup.ErrOtherCluster)
	case !errors.Is(err, backup.ErrNotFound):
		return fmt.Errorf("cannot read the repository: %w", err)
	}
	return checkWritable(ctx, repo)
}

// Claim writes the first manifest of a new cluster, without which its leader does not use the repository. config is the dynamic
// configuration.
func Claim(ctx context.Context, repo backup.Repository, scope string, s protected.Settings, config map[string]any) error {
	m := Manifest{Scope: scope}
	m.setSettings(s, config)
	return writeManifest(ctx, repo, s.Backups.Location.Key, m)
}

// CheckShared returns an error unless a new member reaches the repository at url, which the cluster has claimed. It leaves no
// file there, and with readOnly it writes none.
func CheckShared(ctx context.Context, repo backup.Repository, url string, readOnly bool) error {
	switch _, err := repo.ReadFile(ctx, manifestFile); {
	case errors.Is(err, backup.ErrNotFound):
		return fmt.Errorf("the repository is not shared: this machine does not see the cluster's files in %s; mount the same "+
			"file system there as on the other members", redact.URLs(url))
	case err != nil:
		return fmt.Errorf("cannot read the repository: %w", err)
	case readOnly:
		return nil
	}
	return checkWritable(ctx, repo)
}

// checkWritable writes and removes a file. A file system may be mounted read-only, or the member's user may have another ID.
func checkWritable(ctx context.Context, repo backup.Repository) error {
	name := probePrefix + strings.ToLower(rand.Text())
	if err := repo.WriteFile(ctx, name, []byte(name)); err != nil {
		return refuse("cannot write to the repository: %v", err)
	}
	if err := repo.RemoveFile(ctx, name); err != nil {
		return refuse("cannot remove files from the repository, as the expiry of backups must: %v", err)
	}
	return nil
}
