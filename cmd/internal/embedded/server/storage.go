package server

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

const (
	// retainedRevisions is the history that a compaction keeps: about half an hour of lease renewals.
	retainedRevisions = 1000
	// minReclaimableBytes is the least unused space for which the database is rewritten.
	minReclaimableBytes = 2 << 20
	defragmentBackoff   = 10 * time.Second

	snapshotInterval = time.Hour
	// snapshotCheckInterval is also the delay of the first snapshot, so that it contains a bootstrapped cluster.
	snapshotCheckInterval = time.Minute
	retainedSnapshots     = 24
)

// compact discards old revisions. etcd's own compactor runs on a timer, so a burst of writes could exhaust the quota.
func (m *member) compact(ctx context.Context) error {
	if !m.isRaftLeader() {
		return nil
	}
	current, oldest := m.etcd.KV().Rev(), m.etcd.KV().FirstRev()
	target := current - retainedRevisions
	if len(m.spaceAlarms()) > 0 || m.etcd.Backend().SizeInUse() > quotaBytes/2 {
		target = current
	} else if target-oldest < retainedRevisions {
		return nil
	}
	if target <= oldest {
		return nil
	}
	_, err := m.etcd.Compact(ctx, &pb.CompactionRequest{Revision: target})
	return err
}

// defragment returns unused space to the file system. It blocks this member while it copies the live data, which is
// small. In steady state the freed pages are reused and it does not run.
func (m *member) defragment(context.Context) error {
	size, inUse := m.etcd.Backend().Size(), m.etcd.Backend().SizeInUse()
	worthwhile := size-inUse > minReclaimableBytes && (size > 3*inUse || len(m.spaceAlarms()) > 0)
	if !worthwhile || time.Now().Before(m.nextDefragment) {
		return nil
	}
	m.nextDefragment = time.Now().Add(defragmentBackoff)
	if err := m.etcd.Defragment(); err != nil {
		return err
	}
	m.log.Info("defragmented the database", zap.Int64("old_bytes", size), zap.Int64("new_bytes", m.etcd.Backend().Size()))
	return nil
}

func (m *member) spaceAlarms() []*pb.AlarmMember {
	return slices.DeleteFunc(slices.Clone(m.etcd.Alarms()), func(a *pb.AlarmMember) bool { return a.Alarm != pb.AlarmType_NOSPACE })
}

// disarmSpaceAlarm lets the cluster accept writes again once there is room. It also disarms the alarms of other
// members, which may be down. A member that is still over its quota raises its alarm again.
func (m *member) disarmSpaceAlarm(ctx context.Context) error {
	if !m.isRaftLeader() || m.etcd.Backend().Size() > quotaBytes*3/4 {
		return nil
	}
	for _, a := range m.spaceAlarms() {
		_, err := m.etcd.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm})
		if err != nil {
			return err
		}
		m.log.Info("disarmed the space alarm")
	}
	return nil
}

// saveSnapshotIfDue saves a snapshot if the newest is old, and deletes the oldest ones.
func (m *member) saveSnapshotIfDue(ctx context.Context) error {
	if time.Since(m.servingSince) < snapshotCheckInterval || time.Now().Before(m.nextSnapshotCheck) || m.isLearner() {
		return nil
	}
	m.nextSnapshotCheck = time.Now().Add(snapshotCheckInterval)
	return rotateSnapshots(m.config.SnapshotDir(), time.Now(), func(path string) error {
		// This needs a quorum, so that an isolated member does not replace its snapshots with stale ones.
		client, err := embedded.DialURLs(ctx, m.config, []string{m.config.ClientURL()})
		if err != nil {
			return err
		}
		defer func() { _ = client.Close() }()
		return client.SaveSnapshot(ctx, path)
	})
}

// snapshotNameLayout is the time layout of a snapshot's file name.
const snapshotNameLayout = "20060102T150405Z.db"

// rotateSnapshots calls save if dir has no recent snapshot, and then deletes all but the newest retainedSnapshots.
func rotateSnapshots(dir string, now time.Time, save func(path string) error) error {
	entries, _ := os.ReadDir(dir) // save creates it
	var older []string
	for _, e := range entries {
		taken, err := time.Parse(snapshotNameLayout, e.Name())
		switch {
		case atomicfile.IsTemporary(e.Name()): // left by a crash
			_ = os.Remove(filepath.Join(dir, e.Name()))
		case err != nil:
		case now.Sub(taken).Abs() < snapshotInterval:
			return nil
		default:
			older = append(older, filepath.Join(dir, e.Name()))
		}
	}
	if err := save(filepath.Join(dir, now.UTC().Format(snapshotNameLayout))); err != nil {
		return err
	}
	var errs []error
	for _, path := range older[:max(0, len(older)+1-retainedSnapshots)] {
		errs = append(errs, os.Remove(path))
	}
	return errors.Join(errs...)
}
