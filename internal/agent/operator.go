package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/postgres"
)

// The texts that Patroni's clients know (reference section 2.8); the policy has the others.
const (
	textInProgress    = " already in progress"
	textScheduled     = "Another restart is already scheduled"
	textStillStarting = "postgres is still starting"
	textRestartFailed = "restart failed"
	textNoLeader      = "Cluster has no leader, can not reinitialize"
	textLeader        = "I am the leader, can not reinitialize"
)

// Detach makes Run return as soon as no task runs, and leave guard, PostgreSQL and lease as they are: for an upgrade of
// the agent. Another agent that comes before the deadline of the lease goes on as if nothing had happened (rule R11).
func (n *Node) Detach() {
	n.postExternal(func() { n.detaching = true })
}

// ReadCluster reads the store now.
func (n *Node) ReadCluster(ctx context.Context) (cluster.Cluster, error) {
	return enter(n.host, func() (cluster.Cluster, error) { return n.store.readCluster(ctx) })
}

// WriteFailover writes the key `failover` and wakes the loop. version nil writes unconditionally; otherwise a key that
// has changed since is refused with dcs.ErrConflict. An empty f clears the request.
func (n *Node) WriteFailover(ctx context.Context, f cluster.Failover, version *uint64) error {
	txn := dcs.Txn{Then: []dcs.Op{dcs.Put(cluster.KeyFailover, cluster.EncodeFailover(f))}}
	if version != nil {
		txn.If = []dcs.Cond{{Key: cluster.KeyFailover, Version: dcs.Version(*version)}}
	}
	var err error
	n.host.Do(func() {
		_, err = n.store.Commit(ctx, txn)
		n.post(func() {})
	})
	return err
}

// Restart restarts PostgreSQL and returns when it runs again, with ctx, or with a *rest.Refusal in Patroni's words. The
// restart goes on when the caller has gone. A primary keeps its epoch, its lease and its timeline: see policy.Restart.
func (n *Node) Restart(ctx context.Context, r rest.RestartRequest) (err error) {
	n.host.Do(func() { err = n.requests.awaitRestart(ctx, r) })
	return err
}

// ScheduleRestart keeps a request for r.At in memory and in the member's key, `scheduled_restart`: it is lost with the
// process (reference section 5.21). There is one at a time.
func (n *Node) ScheduleRestart(r rest.RestartRequest) error {
	return n.request(func() error {
		if n.requests.Scheduled != nil {
			return &rest.Refusal{Text: textScheduled, Conflict: true}
		}
		n.requests.schedule(&r)
		n.log.Info("a restart is scheduled", "at", r.At)
		return nil
	})
}

// CancelRestart forgets the scheduled restart, and says whether there was one.
func (n *Node) CancelRestart() (had bool) {
	_ = n.request(func() error { had = n.requests.schedule(nil); return nil })
	return had
}

// Reinitialize makes this replica anew from another member, when its leader answers; the old data is set aside. It
// returns as soon as the request is taken, or with a *rest.Refusal (reference section 5.5): what would keep the copy
// from being made is found out before, so that no replica is stopped for it.
func (n *Node) Reinitialize(r rest.ReinitializeRequest) error {
	var from postgres.Source
	err := n.request(func() (err error) {
		if err := n.checkReinitialize(r); err != nil {
			return err
		}
		if from, err = n.sourceOf(n.store.Leader.Name, r.FromLeader); err != nil {
			return &rest.Refusal{Text: err.Error()}
		}
		return nil
	})
	if err != nil {
		return err
	}
	n.host.Do(func() {
		err = n.withTimeout(context.Background(), checkCloneTimeout, func(ctx context.Context) error {
			return n.postgres.CheckClone(ctx, from)
		})
	})
	if err != nil {
		return &rest.Refusal{Text: "can not reinitialize, and nothing was changed: " + err.Error()}
	}
	return n.request(func() error {
		if err := n.checkReinitialize(r); err != nil {
			return err
		}
		n.log.Info("an operator asked to make this replica anew", "force", r.Force, "from_leader", r.FromLeader)
		n.requests.reinitialize(&r)
		return nil
	})
}

// checkCloneTimeout is how long it may take to find out whether a copy can be made.
const checkCloneTimeout = 10 * time.Second

// checkReinitialize refuses what the situation does not allow.
func (n *Node) checkReinitialize(r rest.ReinitializeRequest) error {
	_, open := n.lease.Open()
	leader := n.store.Leader.Name
	switch {
	case leader == "" && !open:
		return &rest.Refusal{Text: textNoLeader}
	case open || leader == n.cfg.Name:
		return &rest.Refusal{Text: textLeader}
	case n.stopping:
		return &rest.Refusal{Text: "can not reinitialize: the agent is stopping"}
	case n.store.Err != nil:
		return &rest.Refusal{Text: "can not reinitialize while the DCS is unreachable: " + n.store.errorText()}
	case n.Report().Reason == string(policy.ReasonForeignData):
		return &rest.Refusal{Text: "can not reinitialize: " + n.Report().Detail}
	case n.requests.Reinit != nil && !r.Force:
		return &rest.Refusal{Text: string(policy.RequestReinit) + textInProgress}
	case n.tasks.Current != nil && !r.Force:
		return &rest.Refusal{Text: n.taskName() + textInProgress}
	}
	return nil
}

// CancelReinitialize ends a running or waiting reinitialization; the member then comes back in the ordinary way, with
// the data that it had, or a copy of its own accord where it has none. It says whether there was one.
func (n *Node) CancelReinitialize() (had bool) {
	_ = n.request(func() error {
		if had = n.requests.Reinit != nil; !had {
			return nil
		}
		n.requests.reinitialize(nil)
		n.log.Info("the reinitialization is cancelled")
		if n.tasks.Current != nil && n.tasks.Current.kind == policy.TaskClone {
			n.tasks.Current.cancel()
		}
		return nil
	})
	return had
}

// validateConfigChange refuses a configuration that brings in what cannot be used.
func validateConfigChange(current, next json.RawMessage) error {
	var before, after map[string]any
	if err := json.Unmarshal(next, &after); err != nil || after == nil {
		return errors.New("ha: the dynamic configuration is a JSON object")
	}
	_ = json.Unmarshal(current, &before) // what cannot be read holds nothing
	if faults := cluster.Refused(before, after); len(faults) > 0 {
		return fmt.Errorf("ha: the dynamic configuration: %s", faultTexts(faults))
	}
	return nil
}

// ChangeConfig changes the key `config` by compare-and-swap and wakes the loop; see rest.Operator. Values that cannot
// be used are refused. An outcome that is unknown (dcs.ErrUnknown) is read again once.
func (n *Node) ChangeConfig(ctx context.Context, once bool,
	change func(json.RawMessage) (json.RawMessage, error)) (json.RawMessage, error) {
	return enter(n.host, func() (json.RawMessage, error) { return n.store.changeConfig(ctx, once, change) })
}

func (s *store) changeConfig(ctx context.Context, once bool,
	change func(json.RawMessage) (json.RawMessage, error)) (json.RawMessage, error) {
	for {
		snap, err := s.Read(ctx)
		if err != nil {
			return nil, err
		}
		var current json.RawMessage
		cond := dcs.Cond{Key: cluster.KeyConfig, Version: dcs.Absent}
		if it, ok := snap.Item(cluster.KeyConfig); ok {
			current, cond.Version = bytes.Clone(it.Value), it.Version
		}
		next, err := change(current)
		if err != nil {
			return nil, err
		}
		if bytes.Equal(next, current) && current != nil {
			return next, nil
		}
		if err := validateConfigChange(current, next); err != nil {
			return nil, err
		}
		author := cluster.EncodeConfigAuthor(rest.Author(ctx), uint64(cond.Version), next)
		_, err = s.Commit(ctx, dcs.Txn{
			If:   []dcs.Cond{cond},
			Then: []dcs.Op{dcs.Put(cluster.KeyConfig, next), dcs.Put(cluster.KeyConfigAuthor, author)},
		})
		switch {
		case err == nil:
			s.post(func() {})
			return next, nil
		case errors.Is(err, dcs.ErrConflict) && !once:
			continue
		case errors.Is(err, dcs.ErrUnknown):
			if snap, rerr := s.Read(ctx); rerr == nil {
				if it, ok := snap.Item(cluster.KeyConfig); ok && bytes.Equal(it.Value, next) {
					s.post(func() {})
					return next, nil
				}
			}
		}
		return nil, err
	}
}
