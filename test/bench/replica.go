package main

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
)

// Names of the figures that the targets use.
const (
	untilStreaming = "until it streams"
	bytesWritten   = "written to disk"
)

// measureJoin records how long a stopped node takes to stream from the primary, and what the machine writes meanwhile.
// The primary has just completed a checkpoint, and nothing else writes.
func (r *repetition) measureJoin(ctx context.Context, primary, n *node, start func() error) error {
	if err := errors.Join(primary.exec(ctx, "checkpoint"), r.awaitRole(ctx, n, roleDown)); err != nil {
		return err
	}
	before, err := diskBytesWritten()
	if err != nil {
		return err
	}
	began := time.Now()
	if err := start(); err != nil {
		return err
	}
	if !r.hasDaemons() {
		r.recordDetail("pg_rewind or pg_basebackup alone", "s", time.Since(began).Seconds())
	}
	streaming, err := r.awaitHealthy(ctx, r.timeout())
	if err != nil {
		return err
	}
	after, err := diskBytesWritten()
	if err != nil {
		return err
	}
	r.record(untilStreaming, "s", streaming.Sub(began).Seconds())
	r.record(bytesWritten, "MB", mb(after-before))
	return nil
}

// measureNewReplica replaces a standby with a node that has no data, in a cluster that has changed its leader before.
func measureNewReplica(ctx context.Context, r *repetition) error {
	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	if old := primary; old.probe.current().timeline == 1 {
		primary = r.otherNodes(old)[0]
		if err := r.movePrimary(ctx, old, primary); err != nil {
			return err
		}
	}
	n := r.otherNodes(primary)[0]
	if err := r.manager.stopNode(ctx, n); err != nil {
		return err
	}
	n.KillMachine()
	if err := errors.Join(os.RemoveAll(n.DataDir), os.RemoveAll(n.DataDir+".pgregent")); err != nil {
		return err
	}
	return r.measureJoin(ctx, primary, n, func() error { return r.manager.startNode(ctx, n) })
}

// measureDivergedRejoin measures the return of a primary whose machine was lost with the whole table dirty, and with
// one commit that no standby received.
func measureDivergedRejoin(ctx context.Context, r *repetition) error {
	old, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(r.buildUpWAL(ctx, old, 1), r.startLoad(ctx)); err != nil {
		return err
	}
	if _, err := r.measureOutage(ctx, func() error {
		// The session is opened first, so that the daemons have no time to react to the suspended WAL senders.
		return old.withSession(ctx, func(conn *pgx.Conn) error {
			suspendWALSenders(old.DataDir)
			if _, err := conn.Exec(ctx, "set synchronous_commit = local; insert into wide values (repeat('!', 1000))"); err != nil {
				return err
			}
			return r.failPrimary(ctx, old, false, old.KillMachine)
		})
	}); err != nil {
		return err
	}
	if err := r.recordLostCommits(ctx); err != nil {
		return err
	}
	primary := r.leader()
	if primary == nil {
		return errNoPrimary
	}
	if rows, err := primary.queryNumber(ctx, "select count(*) from wide where payload like '!%'"); err != nil || rows > 0 {
		return errors.Join(err, errors.New("the former primary has not diverged"))
	}
	old.mayHaveDiverged = false
	return r.measureJoin(ctx, primary, old, func() error {
		if !r.hasDaemons() {
			if err := r.rewind(ctx, old.DataDir, primary); err != nil {
				return err
			}
		}
		return r.manager.startNode(ctx, old)
	})
}
