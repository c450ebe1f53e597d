package pgbackrest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/pgregent/pgregent/postgres/internal/backrest"
)

// requestTimeout limits a command whose duration does not depend on the size of the database. pgBackRest's own timeouts do not
// cover a mount that hangs.
const requestTimeout = 10 * time.Minute

// repository implements backup.Repository.
type repository struct {
	tool   *Tool
	config configuration
	dir    string // holds the files of config, and temporary directories

	savedControlFiles sync.Map // from a system identifier to the result of readSavedControlFile
}

// execute runs the command in.Args[0] with the repository's configuration.
func (r *repository) execute(ctx context.Context, in backrest.Invocation) ([]byte, error) {
	command := in.Args[0]
	in.Path = r.config.program.path
	in.Args = append([]string{"--config=" + filepath.Join(r.dir, configName)}, in.Args...)
	in.Env = append(connectionEnv(r.dir), in.Env...)
	in.Secrets = r.config.location.secrets
	began := time.Now()
	out, err := backrest.Run(ctx, in)
	r.tool.cfg.Log.DebugContext(ctx, "pgBackRest exited", "command", command, "duration", time.Since(began), "ok", err == nil)
	if err != nil {
		return nil, fmt.Errorf("pgbackrest %s: %w", command, err)
	}
	return out, nil
}

// request runs a command that takes little time.
func (r *repository) request(ctx context.Context, args ...string) ([]byte, error) {
	// pgBackRest retries for this long, even after an invalid certificate, and an operator may be waiting for the error.
	if r.config.location.general["io-timeout"] == "" {
		args = append(args, "--io-timeout=15")
	}
	return r.execute(ctx, backrest.Invocation{Args: args, Timeout: requestTimeout})
}

const stanzaOption = "--stanza=" + stanza

// withTempDir calls use with an empty directory, which it removes afterwards.
func (r *repository) withTempDir(use func(dir string) error) error {
	dir, err := os.MkdirTemp(r.dir, "tmp")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // Close tries again.
	return use(dir)
}

// Close implements backup.Repository.
func (r *repository) Close() error { return os.RemoveAll(r.dir) }
