package backups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/postgres/backup"
)

// toolRequestTimeout is how long a backup waits for the members to describe their tools.
const toolRequestTimeout = 10 * time.Second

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
	tools, allResponded := j.describeOtherTools(ctx, toolRequestTimeout)
	objection = j.surveyor.repo.CheckBlockIncremental()
	for name, tool := range tools {
		allResponded = allResponded && tool.RepositoryError == ""
		if tool.NoBlockIncremental != "" {
			objection = errors.Join(objection, fmt.Errorf("%s: %s", name, tool.NoBlockIncremental))
		}
	}
	return objection, allResponded
}
