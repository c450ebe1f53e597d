package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres/wal"
)

// walTransferTimeout limits each side of a WAL transfer. A transfer that fails delays crash recovery by this much.
const walTransferTimeout = 2 * time.Second

// sendWAL sends the last WAL of a crashed primary or a degraded standby to a standby, and waits until that standby's
// position includes it.
func (n *Node) sendWAL(ctx context.Context, a policy.SendWAL) error {
	ctx, cancel := n.host.WithTimeout(ctx, walTransferTimeout)
	defer cancel()
	standby, _ := n.store.Member(a.Member)
	url, err := api.EndpointURL(standby.APIURL, api.WALPath)
	if err != nil {
		return err
	}
	q := api.WALTransfer{Scope: n.cfg.Scope, Leader: n.cfg.Name, Timeline: a.From.Timeline, From: a.From.LSN, To: a.To}
	q.DisconnectedFrom = n.revocation.DisconnectedFrom
	if q.Data, err = n.postgres.ReadWAL(ctx, a.From, a.To); err != nil {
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
		err = fmt.Errorf("%s responded with status %d: %.500s", a.Member, code, component.OneLine(text))
	}
	return err
}

// AppendWAL gives the local standby the last WAL of the failed primary.
func (n *Node) AppendWAL(ctx context.Context, q api.WALTransfer) error {
	_, err := sched.Do(n.host, func() (struct{}, error) { return struct{}{}, n.appendWAL(ctx, q) })
	return err
}

func (n *Node) appendWAL(ctx context.Context, q api.WALTransfer) error {
	if err := n.checkMayAcceptWALFrom(q); err != nil {
		return err
	}
	ctx, cancel := n.host.WithTimeout(ctx, walTransferTimeout)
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
	n.log.Info("received the last WAL of the crashed primary", "leader", q.Leader, "from", q.From, "to", q.To)
	return nil
}

// checkMayAcceptWALFrom accepts WAL from the leader while the local server is set up to stream from it. It also accepts WAL
// from a standby, during an election: both must have stopped streaming from the lease holder, and the lease must not
// have been acquired or renewed since.
func (n *Node) checkMayAcceptWALFrom(q api.WALTransfer) error {
	isLeader := q.Scope == n.cfg.Scope && q.Leader != "" && q.Leader == n.store.Leader.Name
	stamp := n.revocation.DisconnectedFrom
	inElection := stamp != lease.Stamp{} && stamp == n.peers.CurrentLeaseStamp()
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
