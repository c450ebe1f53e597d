package server

import (
	"context"
	"runtime/debug"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/sys/osproc"
)

const (
	maintenanceInterval = time.Second
	// followerMaintenanceInterval applies to a voter other than the raft leader, which has no urgent tasks.
	followerMaintenanceInterval = 2 * time.Second
	// learnerMaintenanceInterval replaces maintenanceInterval while the member is a learner. It is shorter, so that a
	// join completes quickly.
	learnerMaintenanceInterval = 200 * time.Millisecond
	taskTimeout                = 10 * time.Second
	memoryReleaseInterval      = time.Minute
)

// maintain runs the maintenance tasks until ctx is done. Each compares the local state with the desired one, and sends
// nothing to other members unless they differ.
func (m *member) maintain(ctx context.Context) {
	tasks := []struct {
		name string
		run  func(context.Context) error
	}{
		{"publish the admission", m.bindCertificateToMemberID},
		{"publish this member", m.publishMemberConfig},
		{"promote this member", m.promoteSelfToVoter},
		{"save the member list", m.saveMemberListToDisk},
		{"publish the voters", m.publishVoters},
		{"move the raft leader", m.transferRaftLeadershipOffPrimary},
		{"compact", m.compact},
		{"defragment", m.defragment},
		{"disarm the space alarm", m.disarmSpaceAlarm},
		{"save a snapshot", m.saveSnapshotIfDue},
		{"release memory", m.releaseMemory},
	}
	failing := map[string]bool{}
	for {
		for _, task := range tasks {
			call, cancel := context.WithTimeout(ctx, taskTimeout)
			err := task.run(call)
			cancel()
			if ctx.Err() != nil {
				return
			}
			if err != nil && !failing[task.name] {
				m.log.Warn("maintenance task failed; retrying", zap.String("task", task.name), zap.Error(err))
			}
			failing[task.name] = err != nil
		}
		interval := maintenanceInterval
		switch {
		case m.isLearner() || time.Since(m.servingSince) < maintenanceInterval:
			interval = learnerMaintenanceInterval
		case !m.isRaftLeader():
			interval = followerMaintenanceInterval
		}
		if osproc.Sleep(ctx, interval) != nil {
			return
		}
	}
}

// releaseMemory returns free memory to the operating system, which the runtime does only slowly in an idle process.
func (m *member) releaseMemory(context.Context) error {
	if time.Since(m.lastRelease) > memoryReleaseInterval {
		m.lastRelease = time.Now()
		debug.FreeOSMemory()
	}
	return nil
}

func (m *member) isRaftLeader() bool { return m.etcd.Leader() == m.etcd.MemberID() }

// readKeyLocally returns the value of one of the cluster's keys from the local copy, which may be stale. It returns nil if
// the key does not exist.
func (m *member) readKeyLocally(ctx context.Context, key string) ([]byte, error) {
	r, err := m.etcd.Range(ctx, &pb.RangeRequest{Key: []byte(m.config.Prefix + "/" + key), Serializable: true})
	if err != nil || len(r.Kvs) == 0 {
		return nil, err
	}
	return r.Kvs[0].Value, nil
}

// members returns the members according to the local copy.
func (m *member) members(ctx context.Context) (embedded.Members, error) {
	witnesses, err := m.etcd.Range(ctx, &pb.RangeRequest{Key: []byte(embedded.WitnessPrefix),
		RangeEnd: []byte(clientv3.GetPrefixRangeEnd(embedded.WitnessPrefix)), Serializable: true, KeysOnly: true})
	if err != nil {
		return nil, err
	}
	var members embedded.Members
	for _, o := range m.etcd.Cluster().Members() {
		members = append(members, embedded.Member{ID: uint64(o.ID), ClusterID: uint64(m.etcd.Cluster().ID()),
			Name: o.Name, ClientURLs: o.ClientURLs, PeerURLs: o.PeerURLs, Learner: o.IsLearner,
			Witness: embedded.IsWitness(witnesses.Kvs, o.Name)})
	}
	members.Sort()
	return members, nil
}

func (m *member) saveMemberListToDisk(ctx context.Context) error {
	members, err := m.members(ctx)
	if err != nil {
		return err
	}
	if _, ok := members.Find(m.config.Name); !ok {
		return nil // it was removed; the saved ID lets the agent confirm that
	}
	return embedded.SaveKnownMembers(m.config, members)
}

// publishMemberConfig updates what the cluster knows about this member's configuration. etcd itself publishes only the
// name and the client URL.
func (m *member) publishMemberConfig(ctx context.Context) error {
	members, err := m.members(ctx)
	if err != nil {
		return err
	}
	key := []byte(embedded.WitnessPrefix + m.config.Name)
	if self, ok := members.Find(m.config.Name); ok && self.Witness != m.config.Witness {
		if m.config.Witness {
			_, err = m.etcd.Put(ctx, &pb.PutRequest{Key: key})
		} else {
			_, err = m.etcd.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})
		}
		if err != nil {
			return err
		}
	}
	self := m.etcd.Cluster().Member(m.etcd.MemberID()) // a copy
	peerURLs := []string{m.config.PeerURL()}
	if self == nil || slices.Equal(self.PeerURLs, peerURLs) {
		return nil
	}
	m.log.Info("changing this member's etcd peer address", zap.Strings("old", self.PeerURLs), zap.Strings("new", peerURLs))
	self.PeerURLs = peerURLs
	_, err = m.etcd.UpdateMember(ctx, *self)
	return err
}
