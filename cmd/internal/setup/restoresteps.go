package setup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/internal/pg/defaults"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/service/backups"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local"
	"github.com/pgregent/pgregent/postgres/local/restore"
)

// planRestore checks that this machine can restore the cluster up to the target Requested. It changes nothing.
type planRestore struct {
	Requested backup.Target
	// BinDir is the value of --bin-dir. The step replaces it by the directory that has the backup's major version.
	BinDir     string
	StartsOver bool

	backups.LostCluster // the result
	IsWrongKey          bool
}

func (s *planRestore) run(ctx context.Context, r stepEnv) error {
	manifest, err := backups.ReadManifest(ctx, r.repo, r.location.Key)
	switch {
	case errors.Is(err, backup.ErrNotFound):
		return errors.New("there is no repository of pgregent at this location; check the path, and that it is mounted")
	case errors.Is(err, backup.ErrWrongKey):
		s.IsWrongKey = true
		return fmt.Errorf("%w; --key-file must name a file with the key that the cluster has printed", err)
	case err != nil:
		return err
	case manifest.Current.SystemID == "" || manifest.Settings.Backups == nil:
		return errors.New("the repository is empty, because its cluster never began to archive")
	}
	if err := r.tool.CheckPostgreSQL(ctx, manifest.Major); err != nil {
		return err
	}
	finder := &machine{options: Options{BinDir: s.BinDir}}
	pg, err := finder.findPostgreSQL(ctx, manifest.Major)
	if err != nil {
		return err
	}
	scanner, err := r.openUnusedServer(pg, filepath.Join(r.tempDir, "data"))
	if err != nil {
		return err
	}
	defer func() { _ = scanner.Close() }()
	if s.LostCluster, err = backups.PlanLostCluster(ctx, r.repo, feature.Of(scanner.Capabilities()).Copies, manifest, s.Requested); err != nil {
		return err
	}
	if err := r.repo.CheckBlockIncremental(); err != nil && s.Recovery.Backup.BlockIncremental {
		return fmt.Errorf("backup %s: %w", s.Recovery.Backup.Label, err)
	}
	if pg, err = finder.findPostgreSQL(ctx, s.Recovery.Backup.Major); err != nil { // The target may precede a major upgrade.
		return err
	}
	s.BinDir = pg.BinDir
	if s.StartsOver {
		return nil // The files of the earlier attempt still occupy space. The restore checks again when they are gone.
	}
	return r.checkRoom(ctx, pg, s.LostCluster)
}

// checkRoom checks the free space and the directories of the tablespaces.
func (r stepEnv) checkRoom(ctx context.Context, pg defaults.Installation, plan backups.LostCluster) error {
	// The data directory may be missing or belong to root for now, so the check is made for a neighbor on its file system.
	dir := r.dataDir
	for _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist); _, err = os.Stat(dir) {
		dir = filepath.Dir(dir)
	}
	server, err := r.openUnusedServer(pg, filepath.Join(dir, "pgregent-"+rand.Text()))
	if err != nil {
		return err
	}
	defer func() { _ = server.Close() }()
	lost, err := r.describeLostCluster(ctx, plan)
	if err != nil {
		return err
	}
	return feature.Of(server.Capabilities()).LostCluster.CheckLostCluster(ctx, lost)
}

// openUnusedServer returns a controller for a server that is never started.
func (r stepEnv) openUnusedServer(pg defaults.Installation, dataDir string) (*local.Server, error) {
	nobody := local.Credentials{Username: "unused", NoPassword: true}
	return local.Open(local.Config{Name: "init", Scope: "init", DataDir: dataDir, StateDir: filepath.Join(r.tempDir, "state"),
		BinDir: pg.BinDir, Listen: "127.0.0.1", Superuser: nobody, Replication: nobody}, restore.Feature())
}

func (r stepEnv) describeLostCluster(ctx context.Context, plan backups.LostCluster) (feature.LostCluster, error) {
	commands, err := r.tool.Install(ctx, r.location)
	return feature.LostCluster{Method: commands.Clone, Repository: r.repo,
		Recovery: plan.Recovery, Timeline: plan.FreeTimeline}, err
}

// restoreData fills the data directory of a member whose other files exist, except for the configuration file.
type restoreData struct {
	Plan           backups.LostCluster
	ConfigFile     string
	ConfigText     []byte
	Settings       protected.Settings
	StartsOver     bool
	OriginalIsGone bool

	Result feature.RestoredCluster
}

func (s *restoreData) run(ctx context.Context, r stepEnv) error {
	c, _, err := config.Validate(s.ConfigFile, s.ConfigText, nil, r.CustomSections...)
	if err != nil {
		return err
	}
	if s.StartsOver {
		fmt.Fprintln(r.Out, "Removing the files of an interrupted restore.")
		if err := emptyDir(r.dataDir); err != nil {
			return err
		}
	}
	server, err := local.Open(c.PostgreSQL, restore.Feature())
	if err != nil {
		return err
	}
	defer func() { _ = server.Close() }()
	if err := s.restore(ctx, r, server, c.Name); err != nil || !s.OriginalIsGone {
		return err
	}
	owned, err := backups.TakeOver(ctx, r.repo, s.Plan.Manifest, s.Settings)
	if err != nil {
		return err
	}
	return protected.Seed(c.PostgreSQL.StateDir, c.Scope, owned)
}

// restore restores the planned backup. If that is damaged, it tries the earlier ones, because no cluster is left whose restore
// test would mark it.
func (s *restoreData) restore(ctx context.Context, r stepEnv, server *local.Server, member string) error {
	lost, err := r.describeLostCluster(ctx, s.Plan)
	if err != nil {
		return err
	}
	lost.PromotionID = cluster.PromotionID(0, member, rand.Text())
	if !s.OriginalIsGone {
		lost.Timeline += timelineMargin
	}
	for {
		if s.Result, err = feature.Of(server.Capabilities()).LostCluster.RestoreLostCluster(ctx, lost, r.progressPrinter()); !errors.Is(err, backup.ErrDamaged) {
			return err
		}
		if planErr := s.Plan.AvoidBackup(ctx, r.repo, feature.Of(server.Capabilities()).Copies); planErr != nil {
			return fmt.Errorf("%w\nNo other backup can replace it: %w", err, planErr)
		}
		lost.Recovery = s.Plan.Recovery
		fmt.Fprintf(r.Out, "Warning: %v\nRestoring the earlier backup %s instead, up to the same target.\n", err, lost.Recovery.Backup.Label)
	}
}

// progressPrinter returns a function that prints a line for every quarter of the backup.
func (r stepEnv) progressPrinter() func(postgres.Progress) {
	const parts = 4
	var printed uint64
	return func(p postgres.Progress) {
		if p.TotalBytes == 0 || p.DoneBytes*parts/p.TotalBytes <= printed {
			return
		}
		if printed = p.DoneBytes * parts / p.TotalBytes; printed < parts {
			fmt.Fprintf(r.Out, "Copied %s of %s.\n", humanize.Bytes(p.DoneBytes), humanize.Bytes(p.TotalBytes))
		} else {
			fmt.Fprintf(r.Out, "Copied %s. Replaying the archived WAL.\n", humanize.Bytes(p.TotalBytes))
		}
	}
}

// emptyDir removes everything in dir except lost+found. A missing directory is not an error.
func emptyDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.Name() != "lost+found" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
