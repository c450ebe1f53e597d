//go:build linux

package pool

import (
	"context"
	"embed"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// Every client program runs the same load, with its driver's default timeouts. The files in testdata repeat these values.
//
// Each client numbers its transactions from 1, and never repeats one that has failed. A transaction inserts a row that
// identifies it, and stays open for sleepTime. Except for pgbench, a program prints one line for each transaction:
//
//	CLIENT NUMBER BEGAN OPENED ENDED RESULT
//
// The times are Unix milliseconds. OPENED is when the INSERT returned, or 0. RESULT is "committed" or an error message.
const (
	clientsPerProgram = 20
	sleepTime         = 50 * time.Millisecond
	// A client rests for a random time of up to maxRest before each transaction, so that two cores suffice.
	maxRest = 1500 * time.Millisecond
	// A client does not rest before its first transactions, because pgJDBC names a statement only after five executions.
	warmUpTransactions = 6
)

// sources is embedded because the user that runs the tests may have no access to the source tree.
//
//go:embed testdata
var sources embed.FS

// driver is a client program.
type driver struct {
	name string // as pgregent proxy --pool prints it
	// command returns the command for a program with the given ID. settings is a connection string or a URL.
	command func(id, settings string) *exec.Cmd
}

// pgbenchDriver is the name of the driver whose program is pgbench.
const pgbenchDriver = "libpq"

func requireEnv(t *testing.T, name string) string {
	t.Helper()
	value := os.Getenv(name)
	if value == "" {
		pgtest.SkipOrFail(t, name+" is not set: run make deps, and see .ci/env")
	}
	return value
}

// buildDrivers prepares the client programs.
func buildDrivers(t *testing.T) []driver {
	classPath, nodePath := requireEnv(t, "PGREGENT_JDBC"), requireEnv(t, "PGREGENT_NODE_POSTGRES")
	pgbench := filepath.Join(postgrestest.BinDir(t, "15"), "pgbench")
	self, err := os.Executable()
	require.NoError(t, err)
	root := t.TempDir()
	require.NoError(t, os.CopyFS(root, sources))
	dir := filepath.Join(root, "testdata")
	out, err := exec.Command("javac", "-cp", classPath, filepath.Join(dir, "Hikari.java")).CombinedOutput()
	require.NoError(t, err, "javac: %s", out)
	withEnv := func(variable string, cmd *exec.Cmd) *exec.Cmd {
		cmd.Env = append(os.Environ(), variable)
		return cmd
	}
	return []driver{
		{pgbenchDriver, func(id, settings string) *exec.Cmd {
			return exec.Command(pgbench, "--no-vacuum", "--protocol=extended", "--client", strconv.Itoa(clientsPerProgram),
				"--time=86400", "--log", "--define=n=0", "--define=program="+id, "--file", filepath.Join(dir, "pgbench.sql"), settings)
		}},
		{"pgx", func(id, settings string) *exec.Cmd {
			return withEnv(pgxpoolEnv+"=1", exec.Command(self, id, settings))
		}},
		{"jdbc", func(id, settings string) *exec.Cmd {
			return exec.Command("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", dir+":"+classPath,
				"Hikari", id, settings)
		}},
		{"node-postgres", func(id, settings string) *exec.Cmd {
			return withEnv("NODE_PATH="+nodePath, exec.Command("node", filepath.Join(dir, "node-postgres.js"), id, settings))
		}},
	}
}

// pgxpoolEnv is the environment variable that makes the test binary call runPgxpool.
const pgxpoolEnv = "PGREGENT_TEST_PGXPOOL"

// runPgxpool is the client program for pgxpool. It returns only if its arguments are invalid.
func runPgxpool(id, settings string) error {
	ctx := context.Background()
	program, err := strconv.Atoi(id)
	if err != nil {
		return err
	}
	config, err := pgxpool.ParseConfig(settings)
	if err != nil {
		return err
	}
	config.MaxConns = clientsPerProgram
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	for client := range clientsPerProgram {
		go func() {
			for n := 1; ; n++ {
				if n > warmUpTransactions {
					rig.Sleep(ctx, rand.N(maxRest))
				}
				began, opened, result := time.Now().UnixMilli(), int64(0), "committed"
				err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
					if _, err := tx.Exec(ctx, "INSERT INTO commits VALUES ($1, $2, $3)", program, client, n); err != nil {
						return err
					}
					opened = time.Now().UnixMilli()
					_, err := tx.Exec(ctx, "SELECT pg_sleep($1)", sleepTime.Seconds())
					return err
				})
				if err != nil {
					result = strings.ReplaceAll(err.Error(), "\n", " ")
				}
				fmt.Println(client, n, began, opened, time.Now().UnixMilli(), result)
			}
		}()
	}
	select {}
}
