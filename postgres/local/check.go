package local

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/logqueue"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// CheckPrograms checks that the PostgreSQL programs that c names exist and have a supported version. It also returns
// those of the given parameter names that this version of PostgreSQL does not recognize. It uses only BinDir and
// BinNames, changes nothing, and may be called by any user.
func (c Config) CheckPrograms(ctx context.Context, parameters []string) (unknown []string, err error) {
	runner := programs.New(logqueue.New(c.Log))
	if err := runner.LocatePrograms(c.BinDir, c.BinNames); err != nil {
		return nil, fmt.Errorf("local: %w", err)
	}
	described, err := runner.Run(ctx, programs.Invocation{Program: "postgres", Args: []string{"--describe-config"}})
	if err != nil {
		return nil, fmt.Errorf("local: list the parameters: %w", err)
	}
	listed := "\n" + strings.ToLower(described.Stdout)
	for _, name := range parameters {
		lower := strings.ToLower(name)
		// Configure translates these names, so they are valid even if this version of PostgreSQL lacks them.
		translated := lower == "wal_keep_segments" || pgconf.IsRecoveryParameter(lower)
		if translated || strings.Contains(name, ".") || strings.Contains(listed, "\n"+lower+"\t") {
			continue
		}
		// PostgreSQL's own list of its parameters omits some, so try the name on the command line. The server rejects
		// an unknown parameter before it looks for its data directory.
		out, _ := runner.Run(ctx, programs.Invocation{Program: "postgres", Args: []string{"-C", "port", "-D", os.DevNull, "-c", lower + "=0"}})
		if pgconf.IsUnknownParameterError(lower, out.Stderr) && !slices.Contains(unknown, name) {
			unknown = append(unknown, name)
		}
	}
	return unknown, ctx.Err()
}

// ReadControl reads pg_control of a data directory, whether or not the server is running. It fills in only the fields
// of postgres.Control that come from that file, and SwitchLSN.
func ReadControl(dataDir string) (postgres.Control, error) {
	c, err := datadir.ReadControl(dataDir)
	if err != nil {
		return postgres.Control{}, fmt.Errorf("local: %w", err)
	}
	return c.Control, nil
}
