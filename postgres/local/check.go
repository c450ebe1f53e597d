package local

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/logqueue"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
)

// CheckPrograms checks that the PostgreSQL programs that cfg names exist and have a supported version. It also returns
// those of the given parameter names that this version of PostgreSQL does not recognize. It uses only BinDir and
// BinNames, changes nothing, and may be called by any user.
func CheckPrograms(ctx context.Context, cfg Config, parameters []string) (unknown []string, err error) {
	s := &Server{cfg: cfg, log: logqueue.New(cfg.Log), programs: map[string]string{}}
	if err := s.findPrograms(); err != nil {
		return nil, fmt.Errorf("local: %w", err)
	}
	described, err := s.run(ctx, tool{program: "postgres", args: []string{"--describe-config"}})
	if err != nil {
		return nil, fmt.Errorf("local: list the parameters: %w", err)
	}
	listed := "\n" + strings.ToLower(described.stdout)
	for _, name := range parameters {
		lower := strings.ToLower(name)
		translated := lower == "wal_keep_segments" || pgconf.IsRecoveryParameter(lower) // see serverParameters
		if translated || strings.Contains(name, ".") || strings.Contains(listed, "\n"+lower+"\t") {
			continue
		}
		// The list is incomplete. The server rejects an unknown option before it looks for its data directory.
		out, _ := s.run(ctx, tool{program: "postgres", args: []string{"-C", "port", "-D", os.DevNull, "-c", lower + "=0"}})
		if pgconf.IsUnknownParameter(lower, out.stderr) && !slices.Contains(unknown, name) {
			unknown = append(unknown, name)
		}
	}
	return unknown, ctx.Err()
}
