package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/internal/sched"
)

// upgradeTxn returns a transaction that writes u, provided that the record is unchanged since u was derived from it.
func upgradeTxn(u cluster.Upgrade) dcs.Txn {
	return dcs.Txn{
		If:   []dcs.Cond{{Key: cluster.KeyUpgrade, Version: dcs.Version(u.Version)}},
		Then: []dcs.Op{dcs.Put(cluster.KeyUpgrade, cluster.EncodeOperation(u))},
	}
}

// writeUpgrade carries out policy.WriteUpgrade.
func (n *Node) writeUpgrade(ctx context.Context, u cluster.Upgrade) error {
	txn, sent := upgradeTxn(u), n.host.Now()
	res, err := n.lease.CommitWithResult(ctx, txn)
	if err == nil {
		n.applySnapshot(n.store.Snapshot.Apply(txn, res), sent)
	}
	return err
}

// changeSystemID extends a write of the lease so that it moves the cluster to another database system, and writes u.
// The lineage, the timeline history and the WAL positions in the DCS describe the previous system and are discarded.
// The sync key stays: a member that gets the new system's data has every commit that precedes it.
func (n *Node) changeSystemID(step *lease.Step, u cluster.Upgrade, systemID string) error {
	if err := step.SetMetadata([]byte("{}")); err != nil {
		return err
	}
	for _, txn := range []dcs.Txn{upgradeTxn(u), n.store.InitializeTxn(dcs.Put(cluster.KeyInitialize, []byte(systemID)))} {
		step.Txn.If = append(step.Txn.If, txn.If...)
		step.Txn.Then = append(step.Txn.Then, txn.Then...)
	}
	for _, key := range []string{cluster.KeyHistory, cluster.KeyStatus, cluster.KeyOptime} {
		if _, present := n.store.Snapshot.Item(key); present {
			step.Txn.Then = append(step.Txn.Then, dcs.Delete(key))
		}
	}
	n.publisher.forgetWrittenKeys()
	return nil
}

// commitUpgrade carries out policy.CommitUpgrade.
//
// Safety: the transaction is a renewal, so it is conditional on the lease record. A standby of the old version has
// either acquired the lease before, and the commit fails, or it has to read the committed upgrade before it can try.
func (n *Node) commitUpgrade(ctx context.Context, u cluster.Upgrade) error {
	return n.renewLeaseWith(ctx, policy.Renew{}, func(step *lease.Step) error { return n.changeSystemID(step, u, u.NewSystemID) })
}

// Upgrade writes an operator's request about a major upgrade to the DCS, and returns the resulting record. The members
// carry it out from there. The error is a *api.Refusal.
func (n *Node) Upgrade(ctx context.Context, r api.UpgradeRequest) (cluster.Upgrade, error) {
	if err := r.Validate(); err != nil {
		return cluster.Upgrade{}, err
	}
	return sched.Do(n.host, func() (cluster.Upgrade, error) {
		for {
			u, err := n.requestUpgrade(ctx, r)
			var refusal *api.Refusal
			switch {
			case err == nil || errors.As(err, &refusal):
				return u, err
			case errors.Is(err, dcs.ErrConflict) && ctx.Err() == nil:
				continue // The leader has advanced the record.
			case errors.Is(err, dcs.ErrUnknown):
				return u, &api.Refusal{Text: "the request may have been written to the DCS; check with `pgregent list`: " + err.Error(),
					Err: api.ErrOutcomeUnknown}
			}
			return u, &api.Refusal{Text: "cannot use the DCS: " + err.Error(), Err: api.ErrUnavailable}
		}
	})
}

func (n *Node) requestUpgrade(ctx context.Context, r api.UpgradeRequest) (u cluster.Upgrade, err error) {
	snap, err := n.store.Read(ctx)
	if err != nil {
		return u, err
	}
	c := cluster.FromSnapshot(snap)
	switch {
	case r.Cancel:
		u, err = policy.CancelUpgrade(c)
	case r.Cleanup:
		u, err = policy.CleanUpUpgrade(c)
	case r.RevertTo != "":
		u, err = policy.RevertUpgrade(c, r.RevertTo, r.AllowLag)
	default:
		item, _ := snap.Item(lease.KeyLease)
		record, _ := lease.ParseRecord(item.Value) // Without an epoch, the leader fails the upgrade.
		operation := cluster.NewOperation(cluster.KindUpgrade, c.Upgrade.Key, "", n.host.Date())
		u, err = policy.BeginUpgrade(c, cluster.Upgrade{Operation: operation, Epoch: record.Epoch,
			To: r.To, BinDir: r.BinDir, DryRun: r.DryRun, Keep: r.Keep})
	}
	if err != nil {
		return cluster.Upgrade{}, &api.Refusal{Text: err.Error()}
	}
	txn := upgradeTxn(u)
	txn.If = append(txn.If, dcs.Cond{Key: cluster.KeyRollingRestart, Version: dcs.Version(c.RollingRestart.Version)})
	_, err = n.store.Commit(ctx, txn)
	n.inbox.WakeLoop()
	return u, err
}

// OpenUpgradeStream returns the catalogs from which a standby is relinked. The error wraps fs.ErrNotExist unless this
// node has committed the upgrade with the given ID, and the old files have not been removed.
func (n *Node) OpenUpgradeStream(ctx context.Context, id string) (io.ReadCloser, error) {
	return sched.Do(n.host, func() (io.ReadCloser, error) {
		// A standby can read the commit before this node has the response to it.
		committed := func() bool { return n.store.Upgrade.ID == id && n.store.Upgrade.Committed() }
		if n.store.Upgrade.State == cluster.UpgradeCutover {
			n.host.Await(ctx, n.config.RetryTimeout, committed)
		}
		if !committed() || n.store.Upgrade.Leader != n.cfg.Name {
			return nil, fmt.Errorf("%w: this member has not committed that upgrade", fs.ErrNotExist)
		}
		return n.postgres.OpenUpgradeStream(ctx, id)
	})
}
