//go:build linux

package local

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
)

// repository is a local pgBackRest repository.
type repository struct {
	t    *testing.T
	conf string
}

// newRepository writes the pgBackRest configuration for the stanza demo, before its server exists.
func newRepository(t *testing.T, a *rig) repository {
	t.Helper()
	dir := t.TempDir()
	r := repository{t: t, conf: filepath.Join(dir, "pgbackrest.conf")}
	text := fmt.Sprintf("[global]\nrepo1-path=%[1]s/repo\nlock-path=%[1]s/lock\nlog-path=%[1]s\nspool-path=%[1]s\n"+
		"start-fast=y\n"+
		"repo1-retention-full=9\n[demo]\npg1-path=%[2]s\npg1-socket-path=%[1]s\npg1-port=%[3]d\npg1-user=%[4]s\n", dir, a.cfg.DataDir, a.port, a.cfg.Superuser.Username)
	require.NoError(t, os.WriteFile(r.conf, []byte(text), 0o600))
	return r
}

func (r repository) run(args ...string) {
	r.t.Helper()
	cmd := exec.Command("pgbackrest", append([]string{"--config=" + r.conf, "--stanza=demo"}, args...)...)
	cmd.Env = append(os.Environ(), "PGPASSWORD=canary-4711")
	out, err := cmd.CombinedOutput()
	require.NoError(r.t, err, "%s", out)
}

func (r repository) settings(s postgres.Settings) postgres.Settings {
	s.Parameters["unix_socket_directories"] = filepath.Dir(r.conf)
	s.Parameters["archive_mode"] = "on"
	s.Parameters["archive_command"] = "pgbackrest --config=" + r.conf + " --stanza=demo archive-push %p"
	return s
}

func (r repository) section(more ...any) map[string]any {
	m := map[string]any{"stanza": "demo", "config": r.conf}
	for i := 0; i < len(more); i += 2 {
		m[more[i].(string)] = more[i+1]
	}
	return m
}

// archived returns a primary with a backup.
func archived(t *testing.T) (*rig, repository) {
	t.Helper()
	a := newRig(t, "15", nil)
	repo := newRepository(t, a)
	a.must(a.Initdb(t.Context(), nil))
	a.start(postgres.RolePrimary, repo.settings(a.settings()), postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	repo.run("stanza-create")
	a.sql("CREATE TABLE public.t AS SELECT 'before' AS what, g AS n, repeat('x', 500) AS fill FROM generate_series(1, 20000) g")
	repo.run("backup")
	return a, repo
}

func (r *rig) streamsFrom(a *rig) {
	r.t.Helper()
	r.start(postgres.RoleReplica, r.settings(), a.asUpstream())
	r.waitRows(a)
}

func (r *rig) eventually(what string, ok func() bool) {
	r.t.Helper()
	require.Eventually(r.t, ok, 2*time.Minute, 100*time.Millisecond, what)
}

// TestReplicaFromBackRest checks that a replica is restored from the repository and catches up from the archive and the
// primary.
//
//make:ci
func TestReplicaFromBackRest(t *testing.T) {
	a, repo := archived(t)
	a.sql("INSERT INTO public.t SELECT 'after', g FROM generate_series(1, 1000) g")
	a.sql("SELECT pg_switch_wal()")
	a.sql("CHECKPOINT")
	a.sql("CHECKPOINT") // the primary no longer has the WAL that the backup needs
	b := newRig(t, "15", nil)
	from := a.source()
	from.SystemID = a.Observe(t.Context()).Control.SystemID
	from.Methods = []postgres.Method{{Name: "pgbackrest", Section: repo.section()}}
	var last postgres.Progress
	b.must(b.Clone(t.Context(), from, func(p postgres.Progress) { last = p }))
	require.Equal(t, "pgbackrest", last.Method)
	require.Greater(t, last.DoneBytes, uint64(10<<20))
	require.Equal(t, postgres.DataReady, b.Observe(t.Context()).Data)
	b.streamsFrom(a)
	require.Equal(t, "21000", b.sql("SELECT count(*) FROM public.t"))
	require.Contains(t, b.sql("SHOW restore_command"), "archive-get")

	from.SystemID = "7000000000000000001"
	require.ErrorIs(t, newRig(t, "15", nil).Clone(t.Context(), from, nil), postgres.ErrSystemID)

	// Without a source it counts as a restored backup, which becomes the leader only as a last resort.
	c := newRig(t, "15", nil)
	alone := postgres.Source{SystemID: a.Observe(t.Context()).Control.SystemID, Methods: from.Methods}
	require.ErrorContains(t, c.Clone(t.Context(), alone, nil), "no_leader")
	alone.Methods = []postgres.Method{{Name: "basebackup"},
		{Name: "pgbackrest", Section: repo.section("no_leader", true)}}
	c.must(c.Clone(t.Context(), alone, nil))
	require.True(t, c.Observe(t.Context()).Control.Restore.Prepared)
	c.start(postgres.RoleReplica, c.settings(), postgres.Upstream{})
	c.eventually("the replica has the archived rows", func() bool { return c.sql("SELECT count(*) FROM public.t") == "21000" })
	// Once it follows a leader, it is an ordinary replica and a failover candidate.
	_, err := c.Configure(t.Context(), c.settings(), postgres.RoleReplica, a.asUpstream())
	c.must(err)
	c.eventually("the replica streams", func() bool { return c.Observe(t.Context()).Streaming })
	require.False(t, c.Observe(t.Context()).Control.Restore.Prepared)
}

// TestRestoreOutlivesItsSource checks that a restore is kept if the primary is lost meanwhile, and follows the next
// primary.
func TestRestoreOutlivesItsSource(t *testing.T) {
	a, repo := archived(t)
	a.proc.Stop(syscall.SIGINT)
	a.start(postgres.RoleReplica, repo.settings(a.settings()), postgres.Upstream{})
	a.must(a.Promote(t.Context(), "", 0)) // the backup is of timeline 2, and lacks its history
	repo.run("backup", "--type=full")
	a.archives()
	next := newRig(t, "15", nil)
	next.must(next.Clone(t.Context(), a.source(), nil))
	next.streamsFrom(a)
	b := newRig(t, "15", nil)
	from := a.source()
	from.Methods = []postgres.Method{{Name: "pgbackrest", Section: repo.section()}}
	b.must(b.Clone(t.Context(), from, func(p postgres.Progress) {
		if p.DoneBytes > 0 && a.proc != nil {
			a.proc.Kill()
			a.proc = nil
		}
	}))
	require.Nil(t, a.proc, "the source must fail during the clone")
	require.EqualValues(t, 2, b.Observe(t.Context()).Control.TimelineHistory.Tip)
	next.must(next.Promote(t.Context(), "", 0))
	b.streamsFrom(next)
}

// TestMethodFallback checks that a failed method reports its reason, destroys nothing, and falls back to the next.
//
//make:ci
func TestMethodFallback(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", func(c *Config) { c.CopyIdle = time.Second })
	ctx, dir := t.Context(), t.TempDir()
	script := func(name, text string) map[string]any {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte("#!/bin/sh\n"+text+"\n"), 0o700))
		return map[string]any{"command": path + " 'first word'"}
	}
	outputFile := filepath.Join(dir, "said")
	copies := script("copies", `printf '%s\n' "$@" > `+outputFile+`
for i; do case $i in --datadir=*) d=${i#*=};; --connstring=*) c=${i#*=};; esac; done
test ! -e "$d/PG_VERSION" && exec `+b.programs.Paths()["pg_basebackup"]+` -c fast -X stream -D "$d" -d "$c"`)
	copies["retries"], copies["fast"] = 3, true
	hangs := script("hangs", `for i; do case $i in --datadir=*) d=${i#*=};; esac; done
mkdir -p "$d"; echo half > "$d/PG_VERSION"; sleep 600`)
	fails := script("fails", `echo "no such backup" >&2; exit 7`)

	from := a.source()
	from.Methods = []postgres.Method{{Name: "hangs", Section: hangs}, {Name: "fails", Section: fails},
		{Name: "copies", Section: copies}}
	var last postgres.Progress
	b.must(b.Clone(ctx, from, func(p postgres.Progress) { last = p }))
	require.Equal(t, "copies", last.Method)
	require.Regexp(t, `hangs: .*no progress for 1s; fails: .*exit status 7: no such backup`, last.Failed)
	content, err := os.ReadFile(outputFile)
	require.NoError(t, err)
	lines := strings.Split(strings.TrimSpace(string(content)), "\n")
	require.Equal(t, []string{"first word", "--fast=True", "--retries=3", "--scope=" + b.cfg.Scope, "--role=replica",
		"--datadir=" + b.cfg.DataDir}, lines[:6])
	require.Contains(t, lines[6], "--connstring=dbname=postgres user=")
	require.NotContains(t, string(content), "canary")
	b.streamsFrom(a)
	b.proc.Stop(syscall.SIGINT)

	// The old data is restored if all methods fail, even after the agent was killed.
	require.NoError(t, os.WriteFile(b.dir.Join("mine"), nil, 0o600))
	from.Methods = from.Methods[:2]
	require.ErrorContains(t, b.Clone(ctx, from, nil), "exit status 7")
	require.FileExists(t, b.dir.Join("mine"))
	require.Equal(t, postgres.DataReady, b.Observe(ctx).Data)
	b.must(b.cloner.MoveOldDataAside())
	b.must(os.Mkdir(b.cfg.DataDir, 0o700))
	require.Equal(t, postgres.DataInterrupted, b.Observe(ctx).Data)
	require.Error(t, b.Clone(ctx, from, nil))
	require.FileExists(t, b.dir.Join("mine"))

	from.Methods = []postgres.Method{{Name: "copies", Section: copies}}
	b.must(b.Clone(ctx, from, nil))
	require.NoFileExists(t, b.dir.Join("mine"))
	require.FileExists(t, filepath.Join(b.cfg.DataDir+".old", "mine"), "the old data is kept")

	// A keep_data script gets the old data unchanged, and its partial result is never started.
	require.NoError(t, os.WriteFile(b.dir.Join("mine"), nil, 0o600))
	over := script("over", `test -e `+b.dir.Join("mine")+` && echo over; exit 9`)
	over["keep_data"], over["no_params"] = true, true
	from.Methods = []postgres.Method{{Name: "over", Section: over}}
	require.ErrorContains(t, b.Clone(ctx, from, nil), "exit status 9")
	require.Equal(t, postgres.DataInterrupted, b.Observe(ctx).Data)
	require.FileExists(t, b.dir.Join("mine"))
	from.Methods = nil
	b.must(b.Clone(ctx, from, nil))
	require.Equal(t, postgres.DataReady, b.Observe(ctx).Data)
}

// TestClusterFromBackRest bootstraps a cluster by point-in-time recovery, and checks that it is independent of the
// original's archive and members.
//
//make:ci
func TestClusterFromBackRest(t *testing.T) {
	a, repo := archived(t)
	a.sql("SELECT pg_create_restore_point('here')")
	a.sql("DELETE FROM public.t")
	a.archives()
	was := a.Observe(t.Context()).Control.SystemID
	b := newRig(t, "15", func(c *Config) {
		c.Scope, c.Superuser.Password, c.Replication.Password = "other", "another-1", "another-2"
		c.Bootstrap = postgres.Method{Name: "pgbackrest", Section: repo.section("target_name", "here")}
	})
	b.must(b.Initdb(t.Context(), nil))
	now := b.Observe(t.Context()).Control
	require.NotEqual(t, was, now.SystemID)
	require.Equal(t, postgres.ControlShutDown, now.State)
	require.EqualValues(t, 1, now.TimelineHistory.Tip)
	// Even the original's archive_command must not write into the original's stanza.
	settings := repo.settings(b.settings())
	settings.Parameters["archive_command"] += " --pg1-path=" + b.cfg.DataDir
	b.start(postgres.RolePrimary, settings, postgres.Upstream{})
	b.must(b.PrepareCluster(t.Context()))
	require.Equal(t, "20000", b.sql("SELECT count(*) FROM public.t"))
	b.sql("SELECT pg_switch_wal()")
	b.eventually("the archive rejects the server's WAL", func() bool {
		return b.sql("SELECT failed_count > 0 FROM pg_stat_archiver") == "t"
	})
	require.Equal(t, "0", b.sql("SELECT archived_count FROM pg_stat_archiver"))
	require.Contains(t, b.proc.LogTail(), "do not match")
	from := b.source()
	from.SystemID = was
	member := newRig(t, "15", func(c *Config) { c.Superuser, c.Replication = b.cfg.Superuser, b.cfg.Replication })
	require.ErrorIs(t, member.Clone(t.Context(), from, nil), postgres.ErrSystemID)
}

// archives waits until everything is archived.
func (r *rig) archives() {
	r.t.Helper()
	file := r.sql("SELECT pg_walfile_name(pg_switch_wal())")
	r.eventually("all WAL is archived", func() bool {
		return r.sql("SELECT coalesce(last_archived_wal, '') >= '"+file+"' FROM pg_stat_archiver") == "t"
	})
}

// TestNewClusterIdentity checks on every version that a cluster bootstrapped from a copy gets a new identity.
func TestNewClusterIdentity(t *testing.T) {
	for _, major := range pgtest.Versions() {
		t.Run(major, func(t *testing.T) {
			a := newRig(t, major, nil).primary()
			a.sql("CREATE TABLE public.t AS SELECT 1 AS n")
			a.sql("ALTER SYSTEM SET archive_command = 'cp %p /the/original/s'")
			a.sql("SELECT pg_create_physical_replication_slot('theirs', true)")
			b := newRig(t, major, func(c *Config) {
				copies := fmt.Sprintf("%s/pg_basebackup -c fast -X stream -D %s -d 'host=127.0.0.1 port=%d user=%s password=canary-4712'",
					c.BinDir, c.DataDir, a.port, a.cfg.Replication.Username)
				c.Scope, c.Superuser.Password = "other", "another-1"
				c.Bootstrap = postgres.Method{Name: "copies",
					Section: map[string]any{"command": copies, "no_params": true}}
			})
			b.must(b.Initdb(t.Context(), nil))
			b.start(postgres.RolePrimary, b.settings(), postgres.Upstream{})
			b.must(b.PrepareCluster(t.Context()))
			require.Equal(t, "1", b.sql("SELECT n FROM public.t"))
			require.NotEqual(t, a.Observe(t.Context()).Control.SystemID, b.Observe(t.Context()).Control.SystemID)
			require.Equal(t, "(disabled)", b.sql("SHOW archive_command"))
			require.Equal(t, "0", b.sql("SELECT count(*) FROM pg_replication_slots"))
			c := newRig(t, major, func(c *Config) {
				c.Scope, c.Superuser, c.Rewind = "other", b.cfg.Superuser, b.cfg.Superuser
			})
			c.must(c.Clone(t.Context(), b.source(), nil))
			c.streamsFrom(b)
		})
	}
}

// TestClusterFromScript bootstraps from a script's backup, with recovery parameters from the configuration or from the
// script.
//
//make:ci
func TestClusterFromScript(t *testing.T) {
	a, repo := archived(t)
	a.sql("INSERT INTO public.t SELECT 'after', g FROM generate_series(1, 1000) g")
	a.archives()
	was := a.Observe(t.Context()).Control.SystemID
	restore := "pgbackrest --config=" + repo.conf + " --stanza=demo --pg1-path="
	for name, c := range map[string]struct {
		section map[string]any
		scope   string
		rows    string
		same    bool
	}{
		"from the configuration": {map[string]any{"command": restore + "DIR --type=none restore", "no_params": true,
			"recovery_conf": map[string]any{"restore_command": restore + "DIR archive-get %f %p"}},
			"other", "21000", false},
		"as prepared": {map[string]any{"command": restore + "DIR restore", "no_params": true,
			"keep_existing_recovery_conf": true}, a.cfg.Scope, "21000", true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newRig(t, "15", func(cfg *Config) {
				cfg.Scope = c.scope
				c.section["command"] = strings.ReplaceAll(c.section["command"].(string), "DIR", cfg.DataDir)
				if conf, ok := c.section["recovery_conf"].(map[string]any); ok {
					conf["restore_command"] = strings.ReplaceAll(conf["restore_command"].(string), "DIR", cfg.DataDir)
				}
				cfg.Bootstrap = postgres.Method{Name: "mine", Section: c.section}
			})
			b.must(os.Mkdir(b.cfg.DataDir, 0o700))
			b.must(b.Initdb(t.Context(), nil))
			b.start(postgres.RolePrimary, b.settings(), postgres.Upstream{})
			b.must(b.PrepareCluster(t.Context()))
			require.Equal(t, c.rows, b.sql("SELECT count(*) FROM public.t"))
			require.Equal(t, c.same, b.Observe(t.Context()).Control.SystemID == was)
		})
	}
	b := newRig(t, "15", func(cfg *Config) {
		cfg.Bootstrap = postgres.Method{Name: "mine",
			Section: map[string]any{"command": "sh -c 'mkdir -p " + cfg.DataDir + "/half; exit 3' x"}}
	})
	require.ErrorContains(t, b.Initdb(t.Context(), nil), "exit status 3")
	require.Equal(t, postgres.DataEmpty, b.Observe(t.Context()).Data)
}

// TestClusterWithTablespaces checks that a failed restore does not block the next one, and that the original's
// tablespaces on the same machine are untouched.
func TestClusterWithTablespaces(t *testing.T) {
	a, repo := archived(t)
	remote, ours := t.TempDir(), filepath.Join(t.TempDir(), "ts")
	a.sql("CREATE TABLESPACE ts LOCATION '" + remote + "'")
	a.sql("CREATE TABLE public.s TABLESPACE ts AS SELECT 1 AS n")
	repo.run("backup")
	a.archives()
	b := newRig(t, "15", func(c *Config) { c.Scope = "other" })
	initdb := func(more ...any) error {
		b.reconfigure(func(c *Config) {
			c.Bootstrap = postgres.Method{Name: "pgbackrest", Section: repo.section(more...)}
		})
		return b.Initdb(t.Context(), nil)
	}
	require.ErrorContains(t, initdb(), remote, "the tablespace belongs to the original cluster")
	options := []any{"tablespace-map=ts=" + ours}
	require.ErrorContains(t, initdb("options", options, "target_name", "never"), "recovery target")
	require.NoError(t, initdb("options", options))
	b.start(postgres.RolePrimary, b.settings(), postgres.Upstream{})
	require.Equal(t, ours, b.sql("SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'ts'"))
	require.Equal(t, "1", b.sql("SELECT n FROM public.s"))
	require.Equal(t, "1", a.sql("SELECT n FROM public.s"))
	b.proc.Stop(syscall.SIGINT)

	c := newRig(t, "15", nil) // a replica on this machine also needs its own location
	from, place := a.source(), filepath.Join(t.TempDir(), "ts")
	from.Methods = []postgres.Method{{Name: "pgbackrest",
		Section: repo.section("options", []any{"tablespace-map=ts=" + place})}}
	c.must(c.Clone(t.Context(), from, nil))
	c.streamsFrom(a)
	require.Equal(t, place, c.sql("SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'ts'"))
}

// TestBootstrapDoesNotEndAtRepositoryError checks that a restored cluster has all archived rows or fails.
func TestBootstrapDoesNotEndAtRepositoryError(t *testing.T) {
	a, repo := archived(t)
	dir := filepath.Dir(repo.conf)
	a.archives()
	// The second repository is valid, but lacks the later WAL.
	require.NoError(t, exec.Command("cp", "-a", dir+"/repo", dir+"/repo2").Run())
	a.sql("INSERT INTO public.t VALUES ('after')")
	segment := a.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")
	a.archives()
	a.sql("INSERT INTO public.t VALUES ('after')")
	a.archives()

	// A request for the segment cannot read the directory in the first line of the file faults, and consumes that line.
	program, err := exec.LookPath("pgbackrest")
	require.NoError(t, err)
	bin := t.TempDir()
	require.NoError(t, os.WriteFile(bin+"/pgbackrest", fmt.Appendf(nil, `#!/bin/sh
case "$*" in *archive-get*%s*) read -r path <%[2]s/faults && sed -i 1d %[2]s/faults && chmod 0 "$path" ;; esac
%s "$@"
status=$?
[ -z "$path" ] || chmod 750 "$path"
exit $status
`, segment, bin, program), 0o700))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))

	requireFaultsConsumed := func(t *testing.T) {
		left, err := os.ReadFile(bin + "/faults")
		require.NoError(t, err)
		require.Empty(t, string(left))
	}

	builtIn := func(*Config) postgres.Method { return postgres.Method{Name: "pgbackrest", Section: repo.section()} }
	script := func(c *Config) postgres.Method {
		command := "pgbackrest --config=" + repo.conf + " --stanza=demo --pg1-path=" + c.DataDir
		return postgres.Method{Name: "mine", Section: map[string]any{"command": command + " --type=none restore", "no_params": true,
			"recovery_conf": map[string]any{"restore_command": command + " archive-get %f %p"}}}
	}
	newMember := func(t *testing.T, method func(*Config) postgres.Method) *rig {
		return newRig(t, "15", func(c *Config) { c.Scope, c.Bootstrap = "other", method(c) })
	}
	for name, c := range map[string]struct {
		method     func(*Config) postgres.Method
		unreadable string
		hasSecond  bool
	}{
		"one repository":                 {builtIn, "/repo", false},
		"one of two repositories":        {script, "/repo", true},
		"one of two archive directories": {builtIn, "/repo/archive/demo/15-1/" + segment[:16], true},
	} {
		t.Run(name, func(t *testing.T) {
			if c.hasSecond {
				t.Setenv("PGBACKREST_REPO2_PATH", dir+"/repo2")
			}
			require.NoError(t, os.WriteFile(bin+"/faults", []byte(dir+c.unreadable+"\n"), 0o600))
			b := newMember(t, c.method)
			b.must(b.Initdb(t.Context(), nil))
			requireFaultsConsumed(t)
			b.start(postgres.RolePrimary, b.settings(), postgres.Upstream{})
			require.Equal(t, "2", b.sql("SELECT count(*) FROM public.t WHERE what = 'after'"))
		})
	}
	t.Run("restored by hand", func(t *testing.T) {
		b := newRig(t, "15", nil)
		repo.run("restore", "--pg1-path="+b.cfg.DataDir, "--cmd="+bin+"/pgbackrest")
		require.NoError(t, os.WriteFile(bin+"/faults", []byte(strings.Repeat(dir+"/repo\n", 4)), 0o600))
		b.start(postgres.RoleReplica, b.settings(), postgres.Upstream{})
		require.Equal(t, "t", b.sql("SELECT pg_promote(wait => false)"))
		b.eventually("the server is promoted", func() bool { return b.sql("SELECT pg_is_in_recovery()") == "f" })
		require.Equal(t, "2", b.sql("SELECT count(*) FROM public.t WHERE what = 'after'"))
		requireFaultsConsumed(t)
	})
	t.Run("missing segment", func(t *testing.T) {
		files, _ := filepath.Glob(dir + "/repo/archive/demo/15-1/*/" + segment + "-*")
		require.NoError(t, os.Remove(files[0]))
		b := newMember(t, builtIn)
		require.ErrorContains(t, b.Initdb(t.Context(), nil), "target_lsn")
		require.Equal(t, postgres.DataEmpty, b.Observe(t.Context()).Data)
	})
}

func TestBootstrapDoesNotEndInsideDropDatabase(t *testing.T) {
	a, repo := archived(t)
	a.sql("CREATE DATABASE shop")
	a.sql("SELECT pg_sleep(1)") // pgBackRest selects a backup that has ended in an earlier second than the target.
	at, lsn := a.sql("SELECT now()"), a.sql("SELECT pg_current_wal_insert_lsn()")
	a.sql("DROP DATABASE shop")
	a.archives()
	restoreTo := func(kind, target string) (*rig, error) {
		section := repo.section()
		section[kind], section["target_inclusive"] = target, "false"
		b := newRig(t, "15", func(c *Config) { c.Scope, c.Bootstrap = "other", postgres.Method{Name: "pgbackrest", Section: section} })
		return b, b.Initdb(t.Context(), nil)
	}

	b, err := restoreTo("target_time", at)
	require.ErrorContains(t, err, "database shop is invalid")
	require.Equal(t, postgres.DataEmpty, b.Observe(t.Context()).Data)

	b, err = restoreTo("target_lsn", lsn)
	require.NoError(t, err)
	b.start(postgres.RolePrimary, b.settings(), postgres.Upstream{})
	b.sql("CREATE DATABASE copy TEMPLATE shop")
}

// TestDocumentedDeltaRestore runs the pgBackRest commands of "Point-in-time recovery" for a tablespace that is newer than the backup.
func TestDocumentedDeltaRestore(t *testing.T) {
	a, repo := archived(t)
	a.sql("CREATE TABLESPACE old LOCATION '" + t.TempDir() + "'")
	a.sql("CREATE TABLE public.o TABLESPACE old AS SELECT 1 AS n")
	repo.run("backup")
	// pgBackRest selects a backup that has ended in an earlier second than the target.
	a.sql("SELECT pg_sleep(1)")
	a.sql("CREATE TABLESPACE new LOCATION '" + t.TempDir() + "'")
	a.sql("CREATE TABLE public.n TABLESPACE new AS SELECT generate_series(1, 100) AS n")
	target := a.sql("SELECT now()")
	a.sql("CREATE TABLE public.first_commit_after_the_target ()")
	a.sql("INSERT INTO public.n SELECT generate_series(1, 5000)")
	a.sql("VACUUM FREEZE public.n")
	a.archives()
	a.proc.Stop(syscall.SIGINT)

	page, err := os.ReadFile("../../docs/tasks/restore.md")
	require.NoError(t, err)
	steps := regexp.MustCompile(`(?m)(^ +\$ .*\n)*^ +\$ pgbackrest .*--delta.*$`).FindString(string(page))
	steps = regexp.MustCompile(`--target="[^"]*"`).ReplaceAllString(steps, `--target="`+target+`"`)
	steps = strings.NewReplacer(" $ ", "", "/srv/pg/data", a.cfg.DataDir, "pgbackrest ", "pgbackrest --config="+repo.conf+" ").Replace(steps)
	out, err := exec.Command("sh", "-ec", steps).CombinedOutput()
	require.NoError(t, err, "%s\n%s", steps, out)

	a.start(postgres.RoleReplica, a.settings(), postgres.Upstream{})
	a.eventually("the recovery has reached its target", func() bool { return a.sql("SELECT pg_is_wal_replay_paused()") == "t" })
	require.Equal(t, "100", a.sql("SELECT count(*) FROM public.n, public.o"))
}
