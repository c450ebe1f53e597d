package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
)

// Messages that Patroni's clients expect. Package policy has the others.
const (
	textInProgress    = " already in progress"
	textScheduled     = "Another restart is already scheduled"
	textStillStarting = "postgres is still starting"
	textRestartFailed = "restart failed"
	textNoLeader      = "Cluster has no leader, can not reinitialize"
	textLeader        = "I am the leader, can not reinitialize"
)

// Detach makes Run return as soon as no task is running, leaving the guard, PostgreSQL and the lease untouched. Use it
// to upgrade the agent: a new agent that starts before the lease's deadline continues without interruption (rule R11).
func (n *Node) Detach() {
	n.postExternal(func() { n.detaching = true })
}

// ReadCluster reads the current cluster state from the DCS.
func (n *Node) ReadCluster(ctx context.Context) (cluster.Cluster, error) {
	return sched.Do(n.host, func() (cluster.Cluster, error) { return n.store.readCluster(ctx) })
}

// WriteFailover writes the failover key and wakes the loop. If version is not nil and the key has changed since, it
// returns dcs.ErrConflict. An empty f clears the request.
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

// Restart restarts PostgreSQL and waits until it is running again or ctx is done. A refused or failed restart returns a
// *api.Refusal with Patroni's message. Canceling ctx does not cancel the restart. A primary keeps its epoch, lease and
// timeline; see policy.Restart.
func (n *Node) Restart(ctx context.Context, r api.RestartRequest) (err error) {
	n.host.Do(func() { err = n.requests.awaitRestart(ctx, r) })
	return err
}

// ScheduleRestart schedules a restart for r.At and publishes it in the member key as scheduled_restart. Only one
// restart can be scheduled. As in Patroni, it is lost when the agent exits.
func (n *Node) ScheduleRestart(r api.RestartRequest) error {
	return n.request(func() error {
		if n.requests.Scheduled != nil {
			return &api.Refusal{Text: textScheduled, Conflict: true}
		}
		n.requests.schedule(&r)
		n.log.Info("restart scheduled", "at", r.At)
		return nil
	})
}

// CancelRestart cancels the scheduled restart and reports whether there was one.
func (n *Node) CancelRestart() (had bool) {
	_ = n.request(func() error { had = n.requests.schedule(nil); return nil })
	return had
}

// Reinitialize clones this replica again from another member, once the leader is reachable, and preserves the old data
// directory. It returns as soon as the request is accepted. It first checks that cloning is possible, and otherwise
// returns a *api.Refusal without stopping the replica.
func (n *Node) Reinitialize(r api.ReinitializeRequest) error {
	var from postgres.Source
	err := n.request(func() (err error) {
		if err := n.checkReinitialize(r); err != nil {
			return err
		}
		if from, err = n.sourceOf(n.store.Leader.Name, r.FromLeader); err != nil {
			return &api.Refusal{Text: err.Error()}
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
		return &api.Refusal{Text: "can not reinitialize (nothing was changed): " + err.Error()}
	}
	return n.request(func() error {
		if err := n.checkReinitialize(r); err != nil {
			return err
		}
		n.log.Info("reinitialization requested", "force", r.Force, "from_leader", r.FromLeader)
		n.requests.reinitialize(&r)
		return nil
	})
}

// checkCloneTimeout limits the preflight check of a clone.
const checkCloneTimeout = 10 * time.Second

// checkReinitialize returns a *api.Refusal if the member cannot be reinitialized now.
func (n *Node) checkReinitialize(r api.ReinitializeRequest) error {
	_, open := n.lease.Open()
	leader := n.store.Leader.Name
	switch {
	case leader == "" && !open:
		return &api.Refusal{Text: textNoLeader}
	case open || leader == n.cfg.Name:
		return &api.Refusal{Text: textLeader}
	case n.stopping:
		return &api.Refusal{Text: "can not reinitialize: the agent is stopping"}
	case n.store.Err != nil:
		return &api.Refusal{Text: "can not reinitialize while the DCS is unreachable: " + n.store.errorText()}
	case n.Report().Reason == string(policy.ReasonForeignData):
		return &api.Refusal{Text: "can not reinitialize: " + n.Report().Detail}
	case n.requests.Reinit != nil && !r.Force:
		return &api.Refusal{Text: string(policy.RequestReinit) + textInProgress}
	case n.tasks.Current != nil && !r.Force:
		return &api.Refusal{Text: n.taskName() + textInProgress}
	}
	return nil
}

// CancelReinitialize cancels a running or pending reinitialization and reports whether there was one. The member then
// starts normally with its previous data, or clones automatically if it has none.
func (n *Node) CancelReinitialize() (had bool) {
	_ = n.request(func() error {
		if had = n.requests.Reinit != nil; !had {
			return nil
		}
		n.requests.reinitialize(nil)
		n.log.Info("reinitialization canceled")
		if n.tasks.Current != nil && n.tasks.Current.kind == policy.TaskClone {
			n.tasks.Current.cancel()
		}
		return nil
	})
	return had
}

// validateConfigChange rejects a configuration change that introduces invalid values.
func validateConfigChange(current, next json.RawMessage) error {
	var before, after map[string]any
	if err := json.Unmarshal(next, &after); err != nil || after == nil {
		return errors.New("ha: the dynamic configuration must be a JSON object")
	}
	_ = json.Unmarshal(current, &before) // An unreadable configuration counts as empty.
	if faults := cluster.ValidateChange(before, after); len(faults) > 0 {
		return fmt.Errorf("ha: invalid dynamic configuration: %s", faultTexts(faults))
	}
	return nil
}

// ChangeConfig updates the config key by compare-and-swap and wakes the loop; see rest.Operator. It rejects invalid
// values. After dcs.ErrUnknown it reads the key once to find out whether the write succeeded.
func (n *Node) ChangeConfig(ctx context.Context, once bool,
	change func(json.RawMessage) (json.RawMessage, error)) (json.RawMessage, error) {
	return sched.Do(n.host, func() (json.RawMessage, error) { return n.store.changeConfig(ctx, once, change) })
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
		if err := checkChangeSupported(s.deps.Postgres.Capabilities(), current, next); err != nil {
			return nil, err
		}
		author := cluster.EncodeConfigAuthor(api.Author(ctx), uint64(cond.Version), next)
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
