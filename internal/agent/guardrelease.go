package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Release gives back the lease of an epoch that a guard has closed while no agent was there (rule R8): for the program
// that fence.Options.Release names. control is what pg_control says now; where PostgreSQL was shut down in order,
// nobody leads with less than it has. nil: the lease is not this epoch's any more. After an error it can be called
// again: until then the lease runs out.
//
//	if ended, ok := fence.EndedEpoch(); ok {
//		control, err := local.ReadControl(dataDir)
//		...
//		err = ha.Release(ctx, store, control, ended)
func Release(ctx context.Context, store interface {
	Read(ctx context.Context) (dcs.Snapshot, error)
	Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error)
}, control postgres.Control, ended fence.Ended) error {
	snap, err := store.Read(ctx)
	if err != nil {
		return fmt.Errorf("ha: the lease cannot be read: %w", err)
	}
	l := lease.NewLease(lease.Identity{Nonce: ended.Nonce})
	l.Resume(ended.Epoch, false, 0)
	l.Observe(snap, 0)
	record, _, _, _ := l.Record()
	if !l.Unreleased() || record.Epoch != ended.Epoch { // an agent that is back may have taken it anew
		return nil
	}
	note, err := cluster.ParseNote(record.Note)
	var b json.RawMessage // it stays as it is
	if err == nil {
		note.Target, note.End = "", wal.Position{}
		rolledBack := endsBeforeFlushed(control.Checkpoint, note.Flushed.For(control.SystemID), record.Holder)
		if control.State == postgres.ControlShutDown && !rolledBack {
			note.End = control.Checkpoint
		}
		if b, err = json.Marshal(note); err != nil {
			return fmt.Errorf("ha: the note of the lease: %w", err)
		}
	}
	step, err := l.Release(string(ended.Proof), b)
	if err != nil {
		return fmt.Errorf("ha: %w", err)
	}
	endsAt(&step, Decode(snap).Status, note.End.LSN, control)
	if _, err := store.Commit(ctx, step.Txn); err != nil {
		return fmt.Errorf("ha: the lease was not given back yet: %w", err)
	}
	return nil
}

// endsAt adds to a release where the WAL ends: followers judge their lag by it (reference section 1.3). The rest of a
// file that the shutdown has ended early is nothing that they lack.
func endsAt(step *lease.Step, s cluster.LeaderStatus, end wal.LSN, control postgres.Control) {
	if end != 0 {
		s.Optime = min(end, cmp.Or(control.Switched, end))
		step.Txn.Then = append(step.Txn.Then, dcs.Put(cluster.KeyStatus, cluster.EncodeStatus(s)))
	}
}
