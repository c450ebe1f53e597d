package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

// script manages a cluster with PostgreSQL's own tools, without an HA daemon. It reacts to a failure at once and uses
// signals instead of pg_ctl, which polls only every 100 ms.
type script struct{ *cluster }

// initdb creates the data directory of the first node.
func (s script) initdb(ctx context.Context) error {
	n := s.nodes[0]
	return errors.Join(s.runPGProgram(ctx, "initdb", "-D", n.DataDir, "-U", "postgres", "-A", "trust", "-E", "UTF8",
		"--data-checksums"), s.configure(n))
}

// configure adds the cluster's settings to a node's postgresql.conf.
func (s script) configure(n *node) error {
	conf := fmt.Sprintf("\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = '%s'\n", s.dir) +
		// After a streaming failure the startup process sleeps this long (5 s by default), which can delay a promotion
		// and would add noise to the baseline.
		"wal_retrieve_retry_interval = 10ms\n" +
		"wal_keep_size = 128MB\n" // as the daemons set it
	for _, set := range s.settings() {
		conf += fmt.Sprintf("%s = '%s'\n", set[0], set[1])
	}
	return appendTo(filepath.Join(n.DataDir, "postgresql.conf"), conf)
}

// startNode clones the primary if the node has no data directory. It does not rewind.
func (s script) startNode(ctx context.Context, n *node) error {
	primary := s.leader()
	if primary == nil || primary == n {
		return s.startServer(n)
	}
	if _, err := os.Stat(n.DataDir); errors.Is(err, os.ErrNotExist) {
		if err := s.runPGProgram(ctx, "pg_basebackup", "-d", primary.probe.dsn, "-D", n.DataDir, "-c", "fast"); err != nil {
			return err
		}
	}
	return errors.Join(n.markAsStandby(), s.follow(n, primary), s.startServer(n))
}

func (s script) startServer(n *node, options ...string) (err error) {
	n.process, err = startProcess(n.LogFile(), n.DataDir, filepath.Join(s.pgBinDir, "postgres"),
		append([]string{"-D", n.DataDir, "-p", fmt.Sprint(n.PGPort)}, options...)...)
	return err
}

// stopNode returns when the fast shutdown is complete. The postmaster may still be releasing its memory.
func (s script) stopNode(ctx context.Context, n *node) error {
	if err := n.Signal(syscall.SIGINT); err != nil {
		return err
	}
	return await(ctx, s.timeout(), n.Name+" shuts down", func() bool { return !n.hasPIDFile() })
}

// switchover does everything slow while the primary still accepts writes. It leaves the former primary stopped.
func (s script) switchover(ctx context.Context, from, to *node) error {
	if s.data.scale > 0 {
		if err := to.exec(ctx, s.data.readEveryPage()); err != nil {
			return err
		}
	}
	// The second checkpoint writes what became dirty during the first.
	if err := errors.Join(from.exec(ctx, "checkpoint", "checkpoint"), s.awaitReplay(ctx, from)); err != nil {
		return err
	}
	if err := s.stopNode(ctx, from); err != nil {
		return err
	}
	return s.replacePrimary(from, to)
}

// handleFailure promotes the standby that has received the most WAL, unless inPlace is set.
func (s script) handleFailure(ctx context.Context, failed *node, inPlace bool) error {
	// A WAL sender or a backend that is still running could acknowledge another commit.
	if err := await(ctx, s.timeout(), "the backends exit", func() bool { return len(failed.ServerPIDs()) == 0 }); err != nil {
		return err
	}
	if inPlace {
		<-failed.Done
		return s.startServer(failed)
	}
	var best *node
	most := -1.0
	for _, n := range s.otherNodes(failed) {
		received, err := n.queryNumber(ctx, "select pg_last_wal_receive_lsn() - '0/0'")
		if err != nil {
			return err
		}
		if received > most {
			best, most = n, received
		}
	}
	return s.replacePrimary(failed, best)
}

// replacePrimary promotes next and makes the remaining standby follow it.
func (s script) replacePrimary(old, next *node) error {
	err := s.promote(next)
	for _, n := range s.otherNodes(old) {
		if n != next {
			err = errors.Join(err, s.follow(n, next), n.Signal(syscall.SIGHUP))
		}
	}
	return err
}

func (s script) promote(n *node) error {
	return errors.Join(os.WriteFile(filepath.Join(n.DataDir, "promote"), nil, 0o600), n.Signal(syscall.SIGUSR1))
}

// rewind runs pg_rewind on a former primary's data directory.
func (c *cluster) rewind(ctx context.Context, dataDir string, primary *node) error {
	// The crash recovery that pg_rewind performs would remove the WAL that pg_rewind reads next. The source's file
	// replaces this one.
	if err := setParameter(dataDir, "wal_keep_size", "1TB"); err != nil {
		return err
	}
	return c.runPGProgram(ctx, "pg_rewind", "-D", dataDir, "--source-server", primary.probe.dsn)
}

func (s script) setQuorumCommit(_ context.Context, on bool) (err error) {
	names := ""
	if on {
		names = "ANY 1 (*)"
	}
	for _, n := range s.nodes {
		err = errors.Join(err, setParameter(n.DataDir, "synchronous_standby_names", names), n.Signal(syscall.SIGHUP))
	}
	return err
}

// follow sets a standby's primary_conninfo. It connects over TCP, like the daemons' standbys.
func (s script) follow(n, primary *node) error {
	return setParameter(n.DataDir, "primary_conninfo", fmt.Sprintf("host=127.0.0.1 port=%d user=postgres", primary.PGPort))
}

// setParameter sets a parameter for the next start or reload.
func setParameter(dataDir, name, value string) error {
	return appendTo(filepath.Join(dataDir, "postgresql.auto.conf"), fmt.Sprintf("%s = '%s'\n", name, value))
}

func appendTo(file, text string) error {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// runPGProgram runs a PostgreSQL program.
func (c *cluster) runPGProgram(ctx context.Context, name string, args ...string) error {
	return c.runProgram(ctx, filepath.Join(c.pgBinDir, name), args...)
}

// runProgram runs a program in the cluster's directory.
func (c *cluster) runProgram(ctx context.Context, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = c.dir
	cmd.WaitDelay = time.Second // a child of a canceled program may keep the pipe open
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", filepath.Base(program), err, output[max(0, len(output)-1000):])
	}
	return nil
}
