package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/postgres"
)

// release releases the lease (rule R8). Nothing is sent unless the guard has proved that the epoch is closed.
// pg_control supplies the end of the WAL.
func (n *Node) release(ctx context.Context, a policy.Release, proof fence.Proof) error {
	call, cancel := n.host.Within(ctx, guardTimeout)
	defer cancel()
	st, err := n.guard.Guard.State(call)
	if err != nil {
		return err
	}
	if st.Open && st.Epoch == n.lease.epoch() {
		if (st.Postmaster.Running && st.Postmaster.Primary) || st.Orphans > 0 {
			return errors.New("cannot release the lease while PostgreSQL is still running as primary")
		}
		if err := n.guard.CloseEpoch(call, st.Epoch); err != nil {
			return fmt.Errorf("close epoch %d in the guard: %w", st.Epoch, err)
		}
	}
	n.closeEpoch()
	n.publisher.released(n.lease.epoch()) // Whether or not the DCS responds, another member may take over at once.
	note, _ := n.lease.note()
	if p, b := note.Promotion, n.lineage.branch(); p.ID != "" && p.Member() == n.cfg.Name && !n.lineage.ordered(p.ID) &&
		b.End.Timeline != 0 && b.End.Timeline < p.Timeline {
		note = note.WithoutPromotion() // The announced promotion never happened. No member may follow it or be compared with it.
	}
	note = n.standbyNote(note)
	note.Target, note.End = a.Target, a.End
	if n.server.Control.State == postgres.ControlShutDown && note.End.LSN == 0 && !a.Unable {
		note.End = n.server.Control.Checkpoint
	}
	note = n.rollback.releasedNote(note, policy.RolledBack(n.view()))
	b, err := json.Marshal(note)
	if err != nil {
		return err
	}
	step, err := n.lease.Release(string(proof), b)
	if err != nil {
		return err
	}
	endsAt(&step, n.store.Status, note.End.LSN, n.server.Control)
	res, err := n.lease.send(ctx, step.Txn)
	n.lease.Settle(step, res, err)
	if err == nil {
		n.log.Info("released leader lease", withoutEmpty("epoch", n.lease.epoch(), "candidate", a.Target)...)
	}
	return err
}

func (l *leaseHolder) dropOrphan(ctx context.Context) error {
	step, err := l.DropOrphan(l.sessionID())
	if err != nil {
		return err
	}
	res, err := l.send(ctx, step.Txn)
	l.Settle(step, res, err)
	return err
}

// closeEpoch records that the guard has closed the epoch, and updates the report immediately. Another member may become
// the leader before this node's next cycle, and health checks must not find two primaries.
func (n *Node) closeEpoch() {
	n.lease.Close()
	n.store.awaitEcho(false)
	n.report.change(func(r *api.Report) { r.Server, r.IsLeader, r.Writable = n.server.Status, false, false })
}
