package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/postgres/backup"
)

// toolRequestTimeout is how long a backup waits for the members to describe their tools.
const toolRequestTimeout = 10 * time.Second

// DescribeTool returns what this member's backup tool supports.
func (m *Manager) DescribeTool(ctx context.Context) (api.BackupTool, error) {
	repo, _, err := m.open(ctx)
	if err != nil {
		return api.BackupTool{}, err
	}
	defer func() { _ = repo.Close() }()
	if err := repo.CheckBlockIncremental(); err != nil {
		return api.BackupTool{NoBlockIncremental: err.Error()}, nil
	}
	return api.BackupTool{}, nil
}

// chooseFormat makes a backup block incremental if every member can restore that. It asks them each time, because a package
// may be installed or a member may join at any time.
func (j job) chooseFormat(ctx context.Context, o *backup.Options) error {
	ctx, cancel := context.WithTimeout(ctx, repositoryTimeout)
	defer cancel()
	catalog, err := j.surveyor.repo.Catalog(ctx)
	if err != nil {
		return err
	}
	base := (&inventory{catalog: catalog}).newestFull()
	objection, allResponded := j.askAboutBlockIncremental(ctx)
	switch {
	case objection != nil && base.BlockIncremental:
		// Every backup that depends on the base would be block incremental too.
		j.Log.Warn("a member cannot restore the existing backups; taking a full backup without block increments", "reason", objection)
		o.Full = true
	case objection != nil:
	case o.Full && allResponded:
		o.BlockIncremental = true
	default: // A member that is unreachable for a while must not change the format.
		o.BlockIncremental = base.BlockIncremental
	}
	return nil
}

// askAboutBlockIncremental returns why members cannot restore block incremental backups, or nil if none says so.
func (j job) askAboutBlockIncremental(ctx context.Context) (objection error, allResponded bool) {
	ctx, cancel := context.WithTimeout(ctx, toolRequestTimeout)
	defer cancel()
	r := j.Member.Report()
	objections, failed := make([]error, len(r.Cluster.Members)), make([]bool, len(r.Cluster.Members))
	var requests sync.WaitGroup
	for i, member := range r.Cluster.Members {
		if member.Name == r.Name {
			continue
		}
		requests.Go(func() {
			var tool api.BackupTool
			failed[i] = j.call(ctx, member, api.BackupToolPath, struct{}{}, &tool) != nil
			if tool.NoBlockIncremental != "" {
				objections[i] = fmt.Errorf("%s: %s", member.Name, tool.NoBlockIncremental)
			}
		})
	}
	requests.Wait()
	return errors.Join(append(objections, j.surveyor.repo.CheckBlockIncremental())...), !slices.Contains(failed, true)
}
