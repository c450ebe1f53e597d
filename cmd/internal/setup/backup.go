package setup

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/internal/format/redact"
	"github.com/pgregent/pgregent/internal/security/join"
	"github.com/pgregent/pgregent/internal/service/backups"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/postgres/backup"
)

// prepareBackups checks the repository of a new cluster, and adds it to the cluster's settings. It returns the function that
// claims the repository once the member's files exist.
func (m *machine) prepareBackups(ctx context.Context, o InitOptions, file *configFile, major int) (finishFunc, error) {
	q := *o.Backup
	isKeyNew := q.Key == "" && !q.NoEncryption
	if isKeyNew {
		q.Key = rand.Text() + rand.Text()
	}
	settings, warnings, err := backups.SettingsForNewCluster(q, file.Protected)
	if err == nil {
		err = m.runStep(ctx, settings.Location, &checkNewRepository{Major: major})
	}
	if err == nil && isKeyNew { // The key leaves first, so that no interruption produces a cluster that has the only copy.
		err = o.OnNewKey(q.Key)
	}
	if err != nil {
		return nil, fmt.Errorf("--backup: %w", err)
	}
	file.Protected.Backups = &settings
	return func([]byte) (notes []string, err error) {
		claim := &claimRepository{Scope: file.Cluster.Scope, Settings: file.Protected, Config: file.Bootstrap}
		if err := m.runStep(ctx, settings.Location, claim); err != nil {
			return nil, fmt.Errorf("--backup: %w", err)
		}
		for _, warning := range warnings {
			notes = append(notes, "Warning: "+warning+".")
		}
		return notes, nil
	}, nil
}

type checkNewRepository struct{ Major int }

func (s *checkNewRepository) run(ctx context.Context, r stepEnv) error {
	if err := r.tool.CheckPostgreSQL(ctx, s.Major); err != nil {
		return err
	}
	return backups.CheckUnused(ctx, r.repo)
}

type claimRepository struct {
	Scope    string
	Settings protected.Settings
	Config   map[string]any
}

func (s *claimRepository) run(ctx context.Context, r stepEnv) error {
	return backups.Claim(ctx, r.repo, s.Scope, s.Settings, s.Config)
}

// checkRepositoryForJoin returns an error unless this machine could archive to the cluster's repository after a failover.
func (m *machine) checkRepositoryForJoin(ctx context.Context, repo join.Repository, major int) error {
	check := &checkSharedRepository{ReadOnly: repo.ReadOnly, Major: major}
	err := m.runStep(ctx, backup.Location{URL: repo.URL, Options: repo.Options}, check)
	if err != nil {
		return fmt.Errorf("this machine cannot use the cluster's backup repository: %w; if the repository itself is down, "+
			"join with --skip-backup-check", err)
	}
	return nil
}

type checkSharedRepository struct {
	ReadOnly bool
	Major    int
}

func (s *checkSharedRepository) run(ctx context.Context, r stepEnv) error {
	if err := r.tool.CheckPostgreSQL(ctx, s.Major); err != nil {
		return err
	}
	return backups.CheckShared(ctx, r.repo, r.location.URL, s.ReadOnly)
}

// describeBackups returns what the closing output of init says about backups.
func describeBackups(c *config.Config) (string, error) {
	s, _, err := protected.Export(c.PostgreSQL.StateDir, c.Scope)
	switch {
	case err != nil:
		return "", err
	case s.Backups == nil:
		return "The cluster has no backups. To turn them on, run: pgregent backup enable REPOSITORY", nil
	case s.Backups.ReadOnly:
		return "The cluster takes no backups yet, and this member keeps all of its WAL while it is the leader. Once the original " +
			"cluster is gone for good, and before any switchover, run:\n" +
			"pgregent backup enable --original-is-gone", nil
	}
	return fmt.Sprintf("Backups go to %s. To see when one has passed its restore test, run: pgregent backup list",
		redact.URLs(s.Backups.Location.URL)), nil
}
