//go:build linux

package pgbackrest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/internal/testing/testserver/s3server"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestMain(m *testing.M) {
	if args := os.Getenv(backupInChildEnv); args != "" {
		os.Exit(backupInChild(args))
	}
	os.Exit(postgrestest.Main(m))
}

const (
	testKey      = "the key of the repository"
	testPassword = `se:cr\et`
	segmentSize  = 1 << 20
)

// forEachVersion runs a test with the system's pgBackRest and with the newest.
func forEachVersion(t *testing.T, test func(t *testing.T, program string)) {
	for _, v := range [][2]string{{"system", "pgbackrest"}, {"newest", os.Getenv("PGREGENT_PGBACKREST")}} {
		t.Run(v[0], func(t *testing.T) {
			if _, err := exec.LookPath(v[1]); err != nil {
				pgtest.SkipOrFail(t, "pgBackRest not found: run .ci/deps all")
			}
			test(t, v[1])
		})
	}
}

// forEachSetup runs a test with both versions, on a directory and on S3.
func forEachSetup(t *testing.T, test func(r *rig)) {
	t.Run("directory", func(t *testing.T) {
		forEachVersion(t, func(t *testing.T, program string) { test(newRig(t, program, nil)) })
	})
	t.Run("s3", func(t *testing.T) {
		s3 := s3server.Start(t)
		forEachVersion(t, func(t *testing.T, program string) { test(newRig(t, program, s3)) })
	})
}

// rig is a member with an encrypted repository. Its paths contain characters that need quoting.
type rig struct {
	*testing.T
	ctx     context.Context
	base    string
	s3      *s3server.Server // nil for a directory
	at      backup.Location
	tool    *Tool
	repo    *repository
	dataDir string
	port    int
	primary *server
}

func newRig(t *testing.T, program string, s3 *s3server.Server) *rig {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	t.Cleanup(cancel)
	r := &rig{T: t, ctx: ctx, base: t.TempDir(), s3: s3, port: postgrestest.FreePort(t)}
	r.dataDir = filepath.Join(r.base, "data")
	r.at = backup.Location{URL: filepath.Join(r.base, "repo"), Key: testKey}
	if s3 != nil {
		r.at.URL, r.at.Options = s3.URL(filepath.Base(t.Name())), s3.Options()
	}
	r.tool = New(Config{Dir: filepath.Join(r.base, "it's 100%p"), DataDir: r.dataDir, Program: program,
		ConnParams: func() map[string]string { return connParams(r.port) }})
	r.repo = r.open(r.at)
	return r
}

func connParams(port int) map[string]string {
	return map[string]string{"host": "127.0.0.1", "port": strconv.Itoa(port), "user": "admin", "password": testPassword}
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) open(at backup.Location) *repository {
	r.Helper()
	repo, err := r.tool.Open(r.ctx, at)
	r.must(err)
	r.Cleanup(func() { _ = repo.Close() })
	return repo.(*repository)
}

func (r *rig) await(what string, condition func() bool) {
	r.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(2 * time.Minute); !condition(); <-tick.C {
		if time.Now().After(deadline) {
			r.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (r *rig) run(program string, args ...string) {
	r.Helper()
	if out, err := exec.CommandContext(r.ctx, program, args...).CombinedOutput(); err != nil {
		r.Fatalf("%s: %v\n%s", program, err, out)
	}
}

func (r *rig) initdb(args ...string) {
	r.Helper()
	passwordFile := filepath.Join(r.base, "password")
	r.must(os.WriteFile(passwordFile, []byte(testPassword), 0o600))
	r.run(filepath.Join(postgrestest.BinDir(r, "15"), "initdb"), append(args, "-D", r.dataDir, "-N", "-k", "-U", "admin",
		"--auth=scram-sha-256", "--pwfile="+passwordFile, "--wal-segsize=1", "--no-locale")...)
}

// startCluster creates a primary that archives to the repository.
func (r *rig) startCluster(initdbArgs ...string) {
	r.Helper()
	r.initdb(initdbArgs...)
	r.must(r.repo.Attach(r.ctx, r.systemID(), ""))
	r.startPrimary()
}

func (r *rig) install() backup.Commands {
	r.Helper()
	commands, err := r.tool.Install(r.ctx, r.at)
	r.must(err)
	return commands
}

func (r *rig) startPrimary() {
	r.Helper()
	r.primary = r.start(r.dataDir, r.port, "archive_mode=on", "archive_command="+r.install().Archive)
}

// switchTimeline restarts the primary as a standby and promotes it.
func (r *rig) switchTimeline() {
	r.Helper()
	r.primary.stop()
	r.must(os.WriteFile(filepath.Join(r.dataDir, "standby.signal"), nil, 0o600))
	r.startPrimary()
	r.primary.sql("SELECT pg_promote()")
}

func (r *rig) systemID() string {
	r.Helper()
	out, err := exec.Command(filepath.Join(postgrestest.BinDir(r, "15"), "pg_controldata"), r.dataDir).Output()
	r.must(err)
	_, rest, _ := strings.Cut(string(out), "system identifier:")
	return strings.Fields(rest)[0]
}

// archive commits a statement, and returns the name of its segment once that is archived.
func (r *rig) archive(statement string) string {
	r.Helper()
	r.primary.sql(statement)
	segment := r.primary.sql("SELECT pg_walfile_name(pg_switch_wal())")
	r.await(segment+" is archived", func() bool { return oldestUnarchivedSegment(r.dataDir) == "" })
	return segment
}

func (r *rig) backup(full bool) backup.Backup {
	r.Helper()
	b, err := r.repo.Backup(r.ctx, backup.Options{Full: full})
	r.must(err)
	return b
}

func (r *rig) catalog() backup.Catalog {
	r.Helper()
	c, err := r.repo.Catalog(r.ctx)
	r.must(err)
	return c
}

// recover restores a backup and replays the whole archive.
func (r *rig) recover(label string) *server {
	r.Helper()
	dir := r.TempDir()
	o := backup.RestoreOptions{Label: label, DataDir: filepath.Join(dir, "data"), TablespaceDir: filepath.Join(dir, "tablespaces")}
	r.must(r.repo.Restore(r.ctx, o))
	return r.replay(o.DataDir)
}

func (r *rig) replay(dataDir string) *server {
	r.Helper()
	r.must(os.WriteFile(filepath.Join(dataDir, "recovery.signal"), nil, 0o600))
	return r.start(dataDir, postgrestest.FreePort(r), "hot_standby=off", "restore_command="+scriptCommand(r.repo.dir, "get", dataDir)+` %f "%p"`)
}

// damage replaces the first file under dir in the repository whose name begins with prefix.
func (r *rig) damage(dir, prefix string) {
	r.Helper()
	files, err := r.repo.list(r.ctx, dir)
	r.must(err)
	for _, f := range files {
		if !strings.HasPrefix(f.name(), prefix) {
			continue
		}
		garbage := strings.Repeat("x", int(f.Size))
		if r.s3 != nil {
			r.s3.Put(filepath.Join(filepath.Base(r.at.URL), dir, f.Path), garbage)
		} else {
			r.must(os.WriteFile(filepath.Join(r.at.URL, dir, f.Path), []byte(garbage), 0o600))
		}
		return
	}
	r.Fatalf("%s has no file %s*", dir, prefix)
}

// shell runs an archive_command or a restore_command as PostgreSQL would.
func (r *rig) shell(command, file, path string) (status int, output string) {
	cmd := exec.CommandContext(r.ctx, "/bin/sh", "-c", strings.NewReplacer("%%", "%", "%f", file, "%p", path).Replace(command))
	cmd.Dir = r.dataDir
	out, _ := cmd.CombinedOutput()
	return cmd.ProcessState.ExitCode(), string(out)
}

type server struct {
	*pgtest.Server
	r    *rig
	port int
}

func (r *rig) start(dataDir string, port int, settings ...string) *server {
	r.Helper()
	args := []string{"-D", dataDir, "-p", strconv.Itoa(port), "-k", "", "-h", "127.0.0.1", "-F"}
	for _, setting := range settings {
		args = append(args, "-c", setting)
	}
	command := postgres.Command{Path: filepath.Join(postgrestest.BinDir(r, "15"), "postgres"), Args: args, Env: os.Environ()}
	s := &server{Server: pgtest.Start(r, command), r: r, port: port}
	r.await("the server accepts connections", func() bool {
		select {
		case <-s.Exited():
			r.Fatalf("the server exited:\n%s", s.LogTail())
		default:
		}
		pidFile, _ := os.ReadFile(filepath.Join(dataDir, "postmaster.pid"))
		return strings.Contains(string(pidFile), "\nready") && s.try("SELECT 1") == "1"
	})
	return s
}

func (s *server) stop() { s.Stop(syscall.SIGINT) }

func (s *server) try(statement string) string {
	out, _ := s.psql(statement)
	return out
}

func (s *server) sql(statement string) string {
	s.r.Helper()
	out, err := s.psql(statement)
	if err != nil {
		s.r.Fatalf("%s: %v: %s\n%s", statement, err, out, s.LogTail())
	}
	return out
}

func (s *server) psql(statement string) (string, error) {
	cmd := exec.CommandContext(s.r.ctx, filepath.Join(postgrestest.BinDir(s.r, "15"), "psql"), "-XAtqc", statement,
		fmt.Sprintf("host=127.0.0.1 port=%d user=admin dbname=postgres", s.port))
	cmd.Env = append(os.Environ(), "PGPASSWORD="+testPassword)
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}
