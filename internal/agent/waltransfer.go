package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// walTransferTimeout limits each side of one request, allowing for 4 MB/s. A transfer that fails delays crash recovery by this much.
func walTransferTimeout(q api.WALTransfer) time.Duration {
	return 2*time.Second + time.Duration(min(q.To-q.From, wal.MaxTransfer)>>22)*time.Second
}

// beginSendWAL starts the task that sends WAL to a standby, and waits until that standby's position includes it.
func (n *Node) beginSendWAL(ctx context.Context, v policy.View, a policy.SendWAL) {
	standby, _ := n.store.Member(a.Member)
	q := api.WALTransfer{Scope: n.cfg.Scope, Leader: n.cfg.Name, Timeline: a.From.Timeline, To: a.From.LSN}
	if !v.Lease.Open {
		q.DisconnectedFrom = n.peers.CurrentLeaseStamp()
	}
	n.tasks.start(ctx, policy.TaskSendWAL, a.Member, func(ctx context.Context, _ *task) (err error) {
		for q.To < a.To && err == nil {
			// The parts end with a segment, because replay skips the rest of one after a WAL switch.
			q.From, q.To = q.To, min(a.To, (q.To/wal.MaxTransfer+1)*wal.MaxTransfer)
			err = n.sendWAL(ctx, standby, q)
		}
		return err
	})
}

func (n *Node) sendWAL(ctx context.Context, standby cluster.Member, q api.WALTransfer) error {
	ctx, cancel := n.host.WithTimeout(ctx, walTransferTimeout(q))
	defer cancel()
	url, err := api.EndpointURL(standby.APIURL, api.WALPath)
	if err != nil {
		return err
	}
	if q.Data, err = n.postgres.ReadWAL(ctx, wal.Position{Timeline: q.Timeline, LSN: q.From}, q.To); err != nil {
		return err
	}
	// Encoding several megabytes must not stall the other activities.
	body, err := sched.Call(n.host, func() ([]byte, error) { return json.Marshal(q) })
	if err != nil {
		return err
	}
	const statusOK = 200
	text, code, err := n.deps.Peers.Post(ctx, url, body)
	if err == nil && code != statusOK {
		err = fmt.Errorf("%s responded with status %d: %.500s", standby.Name, code, component.OneLine(text))
	}
	return err
}

// AppendWAL gives the local standby WAL that another member has sent.
func (n *Node) AppendWAL(ctx context.Context, q api.WALTransfer) error {
	_, err := sched.Do(n.host, func() (struct{}, error) { return struct{}{}, n.appendWAL(ctx, q) })
	return err
}

func (n *Node) appendWAL(ctx context.Context, q api.WALTransfer) error {
	if err := n.checkMayAcceptWALFrom(q); err != nil {
		return err
	}
	ctx, cancel := n.host.WithTimeout(ctx, walTransferTimeout(q))
	defer cancel()
	// The lock keeps a promotion or a change of the upstream from overlapping with the write. One of them may have
	// completed while this call waited for the lock, so the sender is checked again.
	defer n.postgres.LockPreemptible(cancel)()
	if err := n.checkMayAcceptWALFrom(q); err != nil {
		return err
	}
	defer n.server.RequestObservation()
	if err := n.postgres.AppendWAL(ctx, wal.Position{Timeline: q.Timeline, LSN: q.From}, q.To, q.Data); err != nil {
		return err
	}
	n.log.Info("received WAL from another member", "sender", q.Leader, "from", q.From, "to", q.To)
	return nil
}

// checkMayAcceptWALFrom accepts WAL from the leader while the local server is set up to stream from it. It also accepts WAL
// from any member during an election: the lease must be released, or both must have stopped streaming from its holder, and it
// must not have been acquired or renewed since.
func (n *Node) checkMayAcceptWALFrom(q api.WALTransfer) error {
	isLeader := q.Scope == n.cfg.Scope && q.Leader != "" && q.Leader == n.store.Leader.Name
	record, _, _, _ := n.lease.Record()
	stamp := n.peers.CurrentLeaseStamp()
	isReleased := record.State == lease.StateReleased && n.store.Leader.Name == "" // A Patroni leader leaves the record released.
	inElection := stamp != lease.Stamp{} && (isReleased || stamp == n.revocation.DisconnectedFrom)
	isFellowVoter := q.Scope == n.cfg.Scope && q.DisconnectedFrom == stamp
	switch {
	case n.tasks.Current != nil:
		return errors.New(n.currentTaskName() + msgAlreadyInProgress)
	case inElection && isFellowVoter:
		return nil
	case !isLeader || n.postgres.ExpectedUpstream(n.server.UpstreamMember()) != q.Leader:
		return fmt.Errorf("%s does not follow the sender", n.cfg.Name)
	}
	return nil
}
