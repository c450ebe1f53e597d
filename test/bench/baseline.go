package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgregent/pgregent/test/internal/lab"
)

// baseline is the baseline: a primary and two replicas managed with PostgreSQL's own tools, without an HA daemon.
type baseline struct {
	b               *bench
	dir             string
	startupDuration time.Duration     // time until both replicas were streaming
	servers         []*baselineServer // primary first
	writer          *writer
}

type baselineServer struct {
	baseline *baseline
	dataDir  string
	port     int
	probe    *probe
	*lab.Program
}

// newBaseline creates and starts the servers with initdb and pg_basebackup.
func (b *bench) newBaseline(ctx context.Context) (*baseline, error) {
	dir, err := os.MkdirTemp(b.dir, "b")
	if err != nil {
		return nil, err
	}
	s := &baseline{b: b, dir: dir}
	for i := range 3 {
		port, err := lab.FreePort()
		if err != nil {
			s.close()
			return nil, err
		}
		data := filepath.Join(dir, fmt.Sprint("s", i))
		s.servers = append(s.servers, &baselineServer{baseline: s, dataDir: data, port: port,
			probe: startProbe(dir, data, port)})
	}
	began := time.Now()
	if err := s.create(ctx); err != nil {
		s.close()
		return nil, fmt.Errorf("baseline servers: %w", err)
	}
	s.startupDuration = time.Since(began)
	return s, nil
}

func (s *baseline) create(ctx context.Context) error {
	p := s.servers[0]
	if err := s.runPGProgram(ctx, "initdb", "-D", p.dataDir, "-U", "postgres", "-A", "trust", "-E", "UTF8",
		"--data-checksums"); err != nil {
		return err
	}
	conf := fmt.Sprintf("\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = '%s'\nhot_standby = on\nwal_level = replica\n"+
		// After a streaming failure the startup process sleeps this long (5 s by default), which can delay a promotion
		// and would add noise to the baseline.
		"wal_retrieve_retry_interval = 10ms\n"+
		"wal_keep_size = 128MB\n", s.dir) // pg_rewind needs the WAL back to the last common checkpoint
	for _, set := range serverSettings {
		conf += fmt.Sprintf("%s = '%s'\n", set[0], set[1])
	}
	if err := errors.Join(appendTo(filepath.Join(p.dataDir, "postgresql.conf"), conf), p.start(),
		p.awaitRole(ctx, rolePrimary)); err != nil {
		return err
	}
	errs := make([]error, 2)
	var both sync.WaitGroup
	for i, r := range s.servers[1:] {
		both.Go(func() {
			errs[i] = s.runPGProgram(ctx, "pg_basebackup", "-h", s.dir, "-p", fmt.Sprint(p.port), "-U", "postgres", "-D",
				r.dataDir, "-c", "fast", "-X", "stream", "-R")
			if errs[i] == nil {
				errs[i] = errors.Join(r.start(), r.awaitRole(ctx, roleStreaming))
			}
		})
	}
	both.Wait()
	return errors.Join(errs...)
}

func (s *baseline) close() {
	if s.writer != nil {
		s.writer.Stop()
	}
	for _, v := range s.servers {
		v.probe.stop()
		v.kill()
	}
	_ = os.RemoveAll(s.dir)
}

// runPGProgram runs a PostgreSQL program.
func (s *baseline) runPGProgram(ctx context.Context, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, filepath.Join(s.b.pgBinDir, name), args...)
	log, err := os.OpenFile(filepath.Join(s.dir, "commands.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Run(); err != nil {
		output, _ := os.ReadFile(log.Name())
		return fmt.Errorf("%s: %w: %s", name, err, output[max(0, len(output)-1000):])
	}
	return nil
}

func appendTo(file, text string) error {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// start runs the postmaster directly, because pg_ctl polls for readiness only every 100 ms.
func (v *baselineServer) start() (err error) {
	v.Program, err = lab.Start(v.dataDir+".log", v.dataDir, filepath.Join(v.baseline.b.pgBinDir, "postgres"), "-D",
		v.dataDir, "-p",
		fmt.Sprint(v.port))
	return err
}

func (v *baselineServer) awaitRole(ctx context.Context, r role) error {
	err := lab.Await(ctx, 30*time.Second, "a baseline server is "+string(r), func() bool { return v.probe.current().role == r })
	if err != nil {
		output, _ := os.ReadFile(v.dataDir + ".log")
		err = fmt.Errorf("%w: %s", err, output[max(0, len(output)-1500):])
	}
	return err
}

// kill kills the postmaster and all its children, like a power failure.
func (v *baselineServer) kill() { lab.KillAll(func() []int { return lab.ServerPIDs(v.dataDir) }) }

// exec runs a statement.
func (v *baselineServer) exec(ctx context.Context, sql string) error {
	conn, err := pgx.Connect(ctx, fmt.Sprintf("host=%s port=%d user=postgres dbname=postgres", v.baseline.dir, v.port))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	_, err = conn.Exec(ctx, sql)
	return err
}

// withBaseline runs measure on new servers under write load.
func (b *bench) withBaseline(ctx context.Context, measure func(s *baseline) (float64, error)) (float64, error) {
	s, err := b.newBaseline(ctx)
	if err != nil {
		return 0, err
	}
	defer s.close()
	if s.writer, err = startWriter(ctx, b.loadSessions, s.servers[0].probe, s.servers[1].probe); err != nil {
		return 0, err
	}
	return measure(s)
}

func baselineColdStart(ctx context.Context, b *bench) (float64, error) {
	s, err := b.newBaseline(ctx)
	if err != nil {
		return 0, err
	}
	s.close()
	return s.startupDuration.Seconds(), nil
}

// baselineOutage measures the write outage that an action causes.
func baselineOutage(action func(ctx context.Context, s *baseline) error) func(context.Context, *bench) (float64, error) {
	return func(ctx context.Context, b *bench) (float64, error) {
		return b.withBaseline(ctx, func(s *baseline) (float64, error) {
			began := time.Now()
			if err := action(ctx, s); err != nil {
				return 0, err
			}
			if err := s.writer.awaitWrites(ctx, time.Now(), 30*time.Second); err != nil {
				return 0, err
			}
			from, to := s.writer.longestGap(began)
			return to.Sub(from).Seconds(), nil
		})
	}
}

// switchoverWithPgCtl performs a switchover with pg_ctl stop and pg_ctl promote, after a checkpoint.
func switchoverWithPgCtl(ctx context.Context, s *baseline) error {
	if err := s.servers[0].exec(ctx, "checkpoint"); err != nil {
		return err
	}
	return errors.Join(s.runPGProgram(ctx, "pg_ctl", "-D", s.servers[0].dataDir, "stop", "-m", "fast"),
		s.runPGProgram(ctx, "pg_ctl", "-D", s.servers[1].dataDir, "promote"))
}

// switchoverWithSignals is like switchoverWithPgCtl but sends signals, which avoids pg_ctl's 100 ms polling.
func switchoverWithSignals(ctx context.Context, s *baseline) error {
	old, next := s.servers[0], s.servers[1]
	if err := old.exec(ctx, "checkpoint"); err != nil {
		return err
	}
	stop, target := lab.PostmasterPID(old.dataDir), lab.PostmasterPID(next.dataDir)
	_ = syscall.Kill(stop, syscall.SIGINT)
	<-old.Done
	if err := os.WriteFile(filepath.Join(next.dataDir, "promote"), nil, 0o600); err != nil {
		return err
	}
	return syscall.Kill(target, syscall.SIGUSR1)
}

// crashRestart kills the postmaster and restarts it as soon as its children have exited.
func crashRestart(ctx context.Context, s *baseline) error {
	p := s.servers[0]
	_ = syscall.Kill(lab.PostmasterPID(p.dataDir), syscall.SIGKILL)
	if err := lab.Await(ctx, 10*time.Second, "the backends exit", func() bool {
		return len(lab.ServerPIDs(p.dataDir)) == 0
	}); err != nil {
		return err
	}
	return errors.Join(p.start(), p.awaitRole(ctx, rolePrimary))
}

// baselineRejoin measures how long a crashed primary takes to rejoin as a standby of the promoted server. If diverged is
// set, it needs pg_rewind.
func baselineRejoin(diverged bool) func(context.Context, *bench) (float64, error) {
	return func(ctx context.Context, b *bench) (float64, error) {
		return b.withBaseline(ctx, func(s *baseline) (float64, error) { return s.rejoin(ctx, diverged) })
	}
}

func (s *baseline) rejoin(ctx context.Context, diverged bool) (float64, error) {
	old, next := s.servers[0], s.servers[1]
	if err := setDivergence(ctx, old.dataDir, s.writer, diverged); err != nil {
		return 0, err
	}
	old.kill()
	if err := errors.Join(s.runPGProgram(ctx, "pg_ctl", "-D", next.dataDir, "promote"),
		next.exec(ctx, "checkpoint")); err != nil {
		return 0, err
	}
	began := time.Now()
	if diverged {
		err := s.runPGProgram(ctx, "pg_rewind", "-D", old.dataDir, "--source-server",
			fmt.Sprintf("host=%s port=%d user=postgres dbname=postgres", s.dir, next.port))
		if err != nil {
			return 0, err
		}
	}
	err := errors.Join(os.WriteFile(filepath.Join(old.dataDir, "standby.signal"), nil, 0o600),
		appendTo(filepath.Join(old.dataDir, "postgresql.auto.conf"),
			fmt.Sprintf("\nprimary_conninfo = 'host=%s port=%d user=postgres'\n", s.dir, next.port)),
		old.start())
	if err == nil {
		err = old.awaitRole(ctx, roleStreaming)
	}
	return old.probe.current().firstSeenAt.Sub(began).Seconds(), err
}

// setDivergence ensures that the primary has unreplicated writes if diverged is set, and none otherwise.
func setDivergence(ctx context.Context, data string, w *writer, diverged bool) error {
	if !diverged {
		w.Stop()
		lab.Sleep(ctx, 500*time.Millisecond) // let the last writes replicate
		return ctx.Err()
	}
	for _, pid := range lab.ServerPIDs(data) {
		// Every node sets cluster_name, so the process title is "postgres: NAME: walsender ...".
		if strings.Contains(lab.CommandName(pid), ": walsender ") {
			_ = syscall.Kill(pid, syscall.SIGSTOP)
		}
	}
	since := time.Now()
	return w.awaitWrites(ctx, since, 5*time.Second)
}
