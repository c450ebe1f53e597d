package verdict

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"go.yaml.in/yaml/v3"

	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// step injects or repairs a condition, or a part of one.
type step func(*testbed) error

// target selects the members of a step. Only leader follows a failover. The others refer to the roles that the members had
// before the condition was injected.
type target func(*testbed) []*initrig.Member

func leader(b *testbed) []*initrig.Member       { return []*initrig.Member{b.leader} }
func firstLeader(b *testbed) []*initrig.Member  { return []*initrig.Member{b.firstLeader} }
func standby(b *testbed) []*initrig.Member      { return []*initrig.Member{b.standbys[0]} }
func otherStandby(b *testbed) []*initrig.Member { return []*initrig.Member{b.standbys[1]} }
func standbys(b *testbed) []*initrig.Member     { return b.standbys }
func everyone(b *testbed) []*initrig.Member     { return b.Members }

func steps(all ...step) step {
	return func(b *testbed) error {
		for _, s := range all {
			if err := s(b); err != nil {
				return err
			}
		}
		return nil
	}
}

func each(on target, f func(*testbed, *initrig.Member) error) step {
	return func(b *testbed) error {
		for _, m := range on(b) {
			if err := f(b, m); err != nil {
				return fmt.Errorf("%s: %w", m.Name, err)
			}
		}
		return nil
	}
}

func eventually(s step) step {
	return func(b *testbed) error { return retry(recoveryTimeout, retryInterval, func() error { return s(b) }) }
}

// shell runs a script in a member's directory. Without input, every prompt is confirmed.
func (b *testbed) shell(m *initrig.Member, script, input string) error {
	ctx, cancel := context.WithTimeout(b.t.Context(), initrig.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-ec", script)
	cmd.Dir = m.Dir
	cmd.Stdin = strings.NewReader(cmp.Or(input, strings.Repeat("y\n", 5)))
	cmd.WaitDelay = time.Second
	cmd.Env = append(os.Environ(), "PATH="+os.Getenv(rig.ProgramsEnv)+":"+b.BinDir+":"+os.Getenv("PATH"),
		"PATRONICTL_CONFIG_FILE="+m.Config, "PGDATA="+m.Dir+"/data", "PGHOST="+m.Dir, "PGPORT="+strconv.Itoa(m.PGPort),
		"PGDATABASE=postgres", "NAME="+m.Name, "ARCHIVE="+b.archiveDir(), "LOCALES="+b.localeDir(m.Name))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return nil
}

func shell(on target, script string) step {
	return each(on, func(b *testbed, m *initrig.Member) error { return b.shell(m, script, "") })
}

// query runs statements in one session of a superuser, and returns the last value that they select.
func (b *testbed) query(m *initrig.Member, database string, statements ...string) (value string, err error) {
	ctx, cancel := context.WithTimeout(b.t.Context(), recoveryTimeout)
	defer cancel()
	conn, err := pgconn.Connect(ctx, fmt.Sprintf("host=%s port=%d dbname=%s synchronous_commit=local "+
		"default_transaction_read_only=off statement_timeout=0 idle_session_timeout=0", m.Dir, m.PGPort, database))
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close(ctx) }()
	for _, statement := range statements {
		result := conn.ExecParams(ctx, statement, nil, nil, nil, nil).Read()
		if result.Err != nil {
			return "", fmt.Errorf("%s: %w", statement, result.Err)
		}
		for _, row := range result.Rows {
			value = string(row[0])
		}
	}
	return value, nil
}

func sqlIn(database string, on target, statements []string) step {
	return each(on, func(b *testbed, m *initrig.Member) error {
		_, err := b.query(m, database, statements...)
		return err
	})
}

func sql(on target, statements ...string) step     { return sqlIn("postgres", on, statements) }
func shopSQL(on target, statements ...string) step { return sqlIn("shop", on, statements) }
func reload(on target) step                        { return shell(on, "pg_ctl reload") }
func awaitSessions(on target) step                 { return eventually(sql(on)) }

var switchWAL = sql(leader, "SELECT pg_create_restore_point('switch')", "SELECT pg_switch_wal()")

func alterSystem(on target, change string) step {
	return sql(on, "ALTER SYSTEM "+change, "SELECT pg_reload_conf()")
}

func awaitTrue(on target, expression string) step {
	return eventually(each(on, func(b *testbed, m *initrig.Member) error {
		value, err := b.query(m, "postgres", "SELECT "+expression)
		if err == nil && value != "t" {
			err = fmt.Errorf("%s is not true", expression)
		}
		return err
	}))
}

func awaitSetting(on target, name, value string) step {
	return awaitTrue(on, fmt.Sprintf("current_setting('%s') = '%s'", name, value))
}

// awaitRepair waits until the leader has made a role satisfy a condition on pg_authid.
func awaitRepair(condition string) step {
	return awaitTrue(leader, "EXISTS (SELECT FROM pg_authid WHERE "+condition+")")
}

func restorePassword(role, account string) step {
	return func(b *testbed) error {
		return sql(leader, fmt.Sprintf("ALTER ROLE %s PASSWORD '%s'", role, b.leader.Password(account)))(b)
	}
}

// session runs statements as the application, and leaves the session open until closeSessions.
func session(on target, statements ...string) step {
	return each(on, func(b *testbed, m *initrig.Member) error { return b.openSession(m, "app", statements...) })
}

// createDBA creates a superuser other than the agent's.
var createDBA = sql(leader, "DROP ROLE IF EXISTS dba", "CREATE USER dba SUPERUSER PASSWORD 'secret'")

var revokeSuperuser = superuserSession(leader, "ALTER ROLE postgres NOSUPERUSER")

// superuserSession is like session, but logs in as another superuser than the agent's.
func superuserSession(on target, statements ...string) step {
	return steps(createDBA, each(on, func(b *testbed, m *initrig.Member) error { return b.openSession(m, "dba", statements...) }))
}

// deleteSharedMemory does to one server what systemd's RemoveIPC does. Every login attaches the segments of the statistics.
func deleteSharedMemory(on target) step {
	return shell(on, `psql -Atc "SELECT pg_read_file('/proc/self/maps', 0, 1000000)" | grep -o '/dev/shm/PostgreSQL.*' | sort -u | xargs rm`)
}

// awaitListed waits until pgregent list shows text, and calls no member starting.
func awaitListed(text string) step {
	return eventually(func(b *testbed) error {
		out, _ := b.console().Command("list")
		if !strings.Contains(out, text) || strings.Contains(out, "starting") {
			return fmt.Errorf("list shows:\n%s", out)
		}
		b.t.Logf("list:\n%s", out)
		return nil
	})
}

// awaitFinding is for a condition that must be reported although neither a commit nor a failover exposes it.
func awaitFinding(code string) step {
	return eventually(func(b *testbed) error {
		if r := b.check(); !slices.ContainsFunc(r.Findings, func(f finding) bool { return f.Code == code }) {
			return fmt.Errorf("%s is not reported: %s", code, r)
		}
		return nil
	})
}

func (b *testbed) openSession(m *initrig.Member, role string, statements ...string) error {
	ctx, cancel := context.WithTimeout(b.t.Context(), recoveryTimeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, b.connInfo(role, "shop", m))
	if err != nil {
		return err
	}
	b.sessions = append(b.sessions, conn)
	_, err = conn.Exec(ctx, strings.Join(statements, ";"))
	return err
}

// exhaustConnections opens sessions until the server has refused several, because other sessions come and go.
func exhaustConnections(on target, role string) step {
	const tooManyConnections = "53300"
	return each(on, func(b *testbed, m *initrig.Member) error {
		for refused := 0; refused < 5; {
			var pgErr *pgconn.PgError
			if err := b.openSession(m, role); errors.As(err, &pgErr) && pgErr.Code == tooManyConnections {
				refused++
			} else if err != nil {
				return err
			}
		}
		return nil
	})
}

// blockReplay leaves a transaction open on standbys, and makes their replay wait for its lock without a limit.
func blockReplay(on target) step {
	return steps(editConfig("postgresql.parameters.max_standby_streaming_delay=-1"),
		awaitSetting(on, "max_standby_streaming_delay", "-1"),
		session(on, "BEGIN", "SELECT count(*) FROM orders"), shopSQL(leader, "VACUUM FULL orders"))
}

var restoreStandbyDelay = editConfig("postgresql.parameters.max_standby_streaming_delay=null")

func closeSessions(b *testbed) error {
	for _, conn := range b.sessions {
		_ = conn.Close(b.t.Context())
	}
	b.sessions = nil
	return nil
}

func editConfig(settings ...string) step {
	return shell(leader, "pgregent edit-config --force --set "+strings.Join(settings, " --set "))
}

// configure changes a setting in the members' configuration files and reloads them.
func configure(on target, path string, value any) step {
	return each(on, func(_ *testbed, m *initrig.Member) error {
		text, err := os.ReadFile(m.Config)
		if err != nil {
			return err
		}
		var root map[string]any
		if err := yaml.Unmarshal(text, &root); err != nil {
			return err
		}
		keys := strings.Split(path, ".")
		section := root
		for _, key := range keys[:len(keys)-1] {
			if section[key] == nil {
				section[key] = map[string]any{}
			}
			section = section[key].(map[string]any)
		}
		section[keys[len(keys)-1]] = value
		if text, err = yaml.Marshal(root); err != nil {
			return err
		}
		return writeConfig(m, text)
	})
}

func restoreConfig(on target) step {
	return each(on, func(b *testbed, m *initrig.Member) error { return writeConfig(m, b.configs[m]) })
}

func writeConfig(m *initrig.Member, text []byte) error {
	defer m.Signal(syscall.SIGHUP)
	return os.WriteFile(m.Config, text, 0o600)
}

func start(on target) step {
	return each(on, func(b *testbed, m *initrig.Member) error {
		if !m.Running() {
			b.useLocalesOf(m.Name)
			m.Start()
		}
		return nil
	})
}

func stop(on target) step {
	return each(on, func(_ *testbed, m *initrig.Member) error {
		m.Stop()
		return nil
	})
}

func powerOff(on target) step {
	return each(on, func(_ *testbed, m *initrig.Member) error {
		m.Kill()
		return nil
	})
}

// signal sends a signal to a member's first process whose program or process title contains title.
func signal(on target, title string, sig syscall.Signal) step {
	return each(on, func(b *testbed, m *initrig.Member) error {
		for _, pid := range m.PIDs() {
			cmdline, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			if program, _, _ := strings.Cut(string(cmdline), "\x00"); !strings.Contains(program, title) {
				continue
			}
			process, err := os.FindProcess(pid)
			if err != nil {
				return err
			}
			if sig == syscall.SIGSTOP {
				b.suspended = append(b.suspended, process)
			}
			return process.Signal(sig)
		}
		return fmt.Errorf("no process matches %q", title)
	})
}

func suspend(on target, title string) step { return signal(on, title, syscall.SIGSTOP) }
func crash(on target, title string) step   { return signal(on, title, syscall.SIGKILL) }

func resumeProcesses(b *testbed) error {
	for _, process := range b.suspended {
		_ = process.Signal(syscall.SIGCONT) // It may have exited.
	}
	b.suspended = nil
	return nil
}

// suspendWALSender stops the leader's WAL sender for a standby, if there is one.
func (b *testbed) suspendWALSender(m *initrig.Member) {
	value, err := b.query(b.leader, "postgres", "SELECT pid FROM pg_stat_replication WHERE application_name = '"+m.Name+"'")
	if pid, _ := strconv.Atoi(value); pid > 0 {
		err = syscall.Kill(pid, syscall.SIGSTOP)
	}
	if err != nil {
		b.t.Logf("the WAL sender for %s keeps running: %v", m.Name, err)
	}
}

// flush writes every change so far to the data files of all members.
func flush(b *testbed) error {
	lsn, err := b.query(b.leader, "postgres", "CHECKPOINT", "SELECT pg_current_wal_flush_lsn()")
	if err != nil {
		return err
	}
	return steps(awaitTrue(standbys, "pg_last_wal_replay_lsn() >= '"+lsn+"'"), sql(standbys, "CHECKPOINT"))(b)
}

// withFile runs a script on the standby, in which $FILE is the file of a relation in the database shop.
func withFile(relation, script string) step {
	return func(b *testbed) error {
		path, err := b.query(b.leader, "shop", "SELECT pg_relation_filepath('"+relation+"')")
		if err != nil {
			return err
		}
		return shell(standby, "FILE=$PGDATA/"+path+"; "+script)(b)
	}
}

// damage is like withFile, but restarts the standby so that its shared buffers do not hide the change.
func damage(relation, script string) step {
	return steps(flush, stop(standby), withFile(relation, script), start(standby), func(b *testbed) error {
		b.AwaitHealthy()
		return nil
	})
}
