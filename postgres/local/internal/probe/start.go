package probe

import (
	"context"
	"fmt"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
)

// A running server has already loaded its libraries and certificates, and opened its files. These probes find what it would
// miss only at its next start or promotion.

// DryRun starts a throwaway server with the current configuration. reason is that server's error message if it fails.
type DryRun func(ctx context.Context) (reason string, err error)

// tryStart repeats a failed attempt, because the agent may have been changing the configuration.
func tryStart(ctx context.Context, dryRun DryRun) postgres.ProbeResult {
	reason, err := dryRun(ctx)
	if reason != "" || err != nil {
		reason, err = dryRun(ctx)
	}
	switch {
	case err != nil:
		return unknown(postgres.ProbeStart, database{}, err)
	case reason != "":
		return failure(postgres.ProbeStart, "", reason,
			"restore on this member what the error names, or remove the setting that refers to it")
	}
	return newResult(postgres.ProbeStart, "", nil, "")
}

// checkPermissions reports the paths that the server must write and cannot.
func checkPermissions(ctx context.Context, dir *datadir.Dir, c catalog) postgres.ProbeResult {
	var directories []string
	for name := range strings.SplitSeq(c.SocketDirs, ",") {
		name = strings.Trim(name, ` "`)
		if isAbstract := strings.HasPrefix(name, "@"); name != "" && !isAbstract {
			directories = append(directories, name)
		}
	}
	found, ok := op.RunCancellable(ctx, func() []datadir.Unwritable { return dir.FindUnwritable(directories, c.LogDir) })
	switch {
	case !ok:
		return unknown(postgres.ProbePermissions, database{}, ctx.Err())
	case len(found) == 0:
		return newResult(postgres.ProbePermissions, "", nil, "")
	}
	cause := fmt.Sprintf("%s: %v", found[0].Path, found[0].Err)
	if len(found) > 1 {
		cause += fmt.Sprintf(", and %d more paths", len(found)-1)
	}
	return failure(postgres.ProbePermissions, "", cause, dir.RemedyFor(found...))
}
