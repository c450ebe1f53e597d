package dcsstate

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
	"github.com/pgregent/pgregent/problem"
)

// Store is the DCS client and the result of the last read.
type Store struct {
	component.Env

	Client
	cluster.Cluster
	Snapshot              dcs.Snapshot // the raw keys from which Cluster was decoded
	ReadSentAt            time.Duration
	ReadWallTime          time.Time
	HasRead               bool          // a read has succeeded at least once
	ReadErr               error         // error of the last read
	ReadRefused           bool          // ReadErr was immediate, not a timeout
	Closed                bool          // the caller has closed the store
	ReachableSince        time.Duration // start of the current series of successful reads
	LeaseChangedAt        time.Duration // when a change of the lease record was last observed
	FailoverRequestSeenAt time.Duration // when the current failover request was first observed
	requestActiveAt       time.Duration // the same, or when a member was last seen to work on it
	RequestHasExpired     bool          // the failover key holds a request that Failover does not show; see hideExpiredRequest
	RollingRestartSeenAt  time.Duration // when the current version of the rolling restart was first observed
	// MemberPresentSince holds since when each member has been continuously present.
	MemberPresentSince map[string]time.Duration
	// LastSites holds the site that each member last published, even if its key has expired since.
	LastSites map[string]string
	// PreviousLeaderStatusVersion is the version that the status key had when the current leader was first observed.
	// While the key has this version, its content comes from a previous leader.
	PreviousLeaderStatusVersion uint64
	decode                      func(dcs.Snapshot) cluster.Cluster
	Tracker                     *KnownStateTracker // the newest content that this member has read

	// Roster holds the cluster's data members. It is current only while the DCS is uninitialized and this member has no
	// saved state, and is empty if the cluster has no roster.
	Roster     []string
	readRoster RosterFunc

	// JustAcquired reports whether the DCS content is known from the response to this node's acquisition, which wrote
	// the lease and leader keys atomically. The next cycle skips its read.
	JustAcquired bool
	// renewedSinceWatchEvent reports whether this node has renewed the lease since the last watch event.
	// onlyOwnRenewalSeen reports whether the watch event for that renewal is the only event since the last cycle, so the
	// DCS content is already known.
	renewedSinceWatchEvent, onlyOwnRenewalSeen bool
	// cacheAllowed reports whether the next cycle may use the watch cache, because the last one only renewed the lease
	// and no other key has changed since. FromCache reports whether the current cycle has used that cache or reused the
	// last read.
	cacheAllowed, FromCache bool
	// ReadReused reports whether the current cycle has reused the last read; see TryReuseLastRead.
	ReadReused bool
	// outdated reports whether a watch event or a failed write has followed the last read.
	outdated bool
}

// New returns a Store that has not read the DCS yet. decode may be nil; see cluster.Decoder. roster may be nil too.
func New(env component.Env, client Client, roster RosterFunc, decode func(dcs.Snapshot) cluster.Cluster) *Store {
	if decode == nil {
		decode = new(cluster.Decoder).Decode
	}
	return &Store{
		Env:     env,
		Client:  client,
		decode:  decode,
		Tracker: &KnownStateTracker{Env: env},

		readRoster: roster,
		LastSites:  map[string]string{},
	}
}

// fastRefusalThreshold distinguishes a refused read from one that timed out. After a timeout, the loop has no time left
// for a write that would time out too.
const fastRefusalThreshold = 100 * time.Millisecond

// maxReuseAge is how long after it was sent a read may be reused. It limits the effect of a watch that has stalled.
const maxReuseAge = 500 * time.Millisecond

// TryReuseLastRead reports whether the last read may take the place of Refresh in this cycle: it succeeded, it is
// recent, and no change is known. If so, it sets FromCache, so that the cycle reads the DCS before any action other
// than a renewal.
func (s *Store) TryReuseLastRead() bool {
	recent := s.HasRead && s.ReadErr == nil && s.Host.Now()-s.ReadSentAt < maxReuseAge
	if !recent || s.outdated || s.JustAcquired {
		return false
	}
	s.FromCache = true
	s.ReadReused = true
	return true
}

// errNoTimeToRead is the ReadErr of a leader that skips the read because it must fence PostgreSQL now. The DCS may be healthy.
var errNoTimeToRead = errors.New("the DCS is not read until PostgreSQL has been fenced")

// IsUnreachable reports whether the last read that was sent has failed.
func (s *Store) IsUnreachable() bool {
	return s.ReadErr != nil && !errors.Is(s.ReadErr, errNoTimeToRead)
}

// MarkOutdated records that the DCS may have changed since the last read, which must therefore not be reused.
func (s *Store) MarkOutdated() { s.outdated = true }

// Refresh reads all keys of the cluster and reports whether it returns a snapshot. A failure is recorded in ReadErr and
// leaves the last content in place. fresh is the maximum age of the watch cache.
func (s *Store) Refresh(ctx context.Context, timeout, fresh time.Duration) (snap dcs.Snapshot, sent time.Duration,
	ok bool) {
	s.FromCache = false
	s.ReadReused = false
	if s.JustAcquired {
		// Clients are waiting for this cycle. The next one starts immediately and reads the other members' changes.
		s.JustAcquired = false
		s.Inbox.WakeLoop()
		return snap, 0, false
	}
	if s.onlyOwnRenewalSeen && s.ReadErr == nil {
		// Skipping the read is safe. This cycle writes at the known versions, so a change that the watch coalesced with
		// the renewal makes the write fail. A member that acquires the lease also writes the leader key, which triggers
		// a read. And the guard enforces the deadline.
		return snap, 0, false
	}
	if timeout <= 0 {
		s.ReadErr = cmp.Or(s.ReadErr, errNoTimeToRead)
		return snap, 0, false
	}
	if s.cacheAllowed && s.HasRead && s.ReadErr == nil {
		// A cycle that uses the cache does nothing but renew the lease; see agent.Node.runCycle. A cache that has not
		// been updated recently is ignored, and the DCS is read.
		shown, age, up := s.Client.Cached()
		if isCurrent := up && age < fresh; isCurrent && s.canUseCachedSnapshot(shown) {
			s.FromCache = true
			return shown, s.Host.Now() - age, true
		}
	}
	sent = s.Host.Now()
	s.outdated = false
	call, cancel := s.Host.WithTimeout(ctx, timeout)
	defer cancel()
	snap, err := s.readAndRepair(call)
	if err == nil {
		err = s.refreshRoster(call, snap)
	}
	if err != nil {
		switch isUnsupported := errors.Is(err, versioned.ErrUnsupported); {
		case isUnsupported && !errors.Is(s.ReadErr, versioned.ErrUnsupported):
			s.Log.Error("DCS state has an unsupported format; treating the DCS as unreachable", "error", err)
		case !s.IsUnreachable() && ctx.Err() == nil:
			s.Log.Warn("DCS is unreachable", "condition", string(problemcode.DCSUnreachable), "cause", component.OneLine(err.Error()),
				"remedy", "check the DCS servers, the network and this member's DCS credentials")
		}
		s.ReadErr, s.ReadRefused, s.Closed = err, s.Host.Now()-sent < fastRefusalThreshold, errors.Is(err, dcs.ErrClosed)
		return snap, 0, false
	}
	if s.IsUnreachable() {
		s.Log.Info("DCS is reachable again")
	}
	if s.ReadErr != nil || !s.HasRead {
		s.ReachableSince = sent
	}
	s.ReadErr, s.HasRead = nil, true
	return snap, sent, true
}

// canUseCachedSnapshot reports whether a snapshot from the watch cache can be used without further DCS requests: its
// format is supported, and it needs neither a repair nor the list of data members.
func (s *Store) canUseCachedSnapshot(snap dcs.Snapshot) bool {
	return s.checkFormat(snap) == nil && !s.Tracker.needsRepair(snap) && !s.needsRoster(snap)
}

// ReadErrorText returns on one line why the DCS is unreachable, or "" if it is not. A read that was skipped is no failure.
func (s *Store) ReadErrorText() string {
	if !s.IsUnreachable() {
		return ""
	}
	return component.OneLine(s.ReadErr.Error())
}

// ApplySnapshot stores a snapshot and reports whether the leader or the failover request has changed.
func (s *Store) ApplySnapshot(snap dcs.Snapshot, sent time.Duration) (other bool) {
	s.ReadSentAt, s.ReadWallTime = sent, s.Host.Date()
	before, _ := s.Snapshot.Item(lease.KeyLease)
	if now, _ := snap.Item(lease.KeyLease); now.Version != before.Version {
		s.LeaseChangedAt = s.Host.Now()
	}
	leader, request, last := s.Leader.Version, s.Failover.Version, s.Cluster
	s.Snapshot, s.Cluster = snap, s.decode(snap)
	if request != s.Failover.Version {
		s.FailoverRequestSeenAt, s.requestActiveAt = s.Host.Now(), s.Host.Now()
	}
	s.hideExpiredRequest()
	if last.RollingRestart.Version != s.RollingRestart.Version {
		s.RollingRestartSeenAt = s.Host.Now()
	}
	previous := s.MemberPresentSince
	s.MemberPresentSince = make(map[string]time.Duration, len(s.Members))
	for _, m := range s.Members {
		since, ok := previous[m.Name]
		// A failed member's key remains for a while. A new session shows that it has returned.
		if old, _ := last.Member(m.Name); !ok || old.Session != m.Session {
			since = s.Host.Now()
		}
		s.MemberPresentSince[m.Name] = since
		s.LastSites[m.Name] = m.Site
	}
	// The last leader becomes a voter of its successor, which may never have seen its key. Without its site,
	// synchronous_cross_site could not exclude it.
	if _, known := s.LastSites[s.Sync.Leader]; !known && s.Sync.Leader != "" && s.Status.CurrentSite != "" {
		s.LastSites[s.Sync.Leader] = s.Status.CurrentSite
	}
	if leader != s.Leader.Version {
		s.PreviousLeaderStatusVersion = s.Status.Version
	}
	return leader != s.Leader.Version || request != s.Failover.Version
}

// requestGracePeriod is how long beyond a ttl the sender of a switchover or failover request waits for it.
const requestGracePeriod = 90 * time.Second

// hideExpiredRequest disregards an unscheduled request on which no member has worked for longer than its sender waits. The key
// has no timestamp, so a leader or candidate that read it only now would carry it out. A forced failover does not expire while
// the cluster has no leader and the candidate is present. That member may be recovering a backup, and refuses if it must.
//
// Safety: the request is hidden from every rule at once, so none can treat it as forced. No rule relies on a request staying.
func (s *Store) hideExpiredRequest() {
	r, now := s.Failover, s.Host.Now()
	leader, _ := s.Member(s.Leader.Name)
	_, hasCandidate := s.Member(r.Candidate)
	awaitsCandidate := r.ForcesPromotionOf(r.Candidate) && hasCandidate && s.Leader.Name == ""
	isOverdue := now-s.requestActiveAt > s.Config.TTL+requestGracePeriod
	s.RequestHasExpired = r.Requested() && r.ScheduledAt.IsZero() && isOverdue
	if s.RequestHasExpired {
		s.Failover = cluster.Failover{Key: r.Key}
	} else if awaitsCandidate || leader.IsInPlannedShutdown() {
		s.requestActiveAt = now
	}
}

// NotifyKeyChanged wakes the loop when a key that affects decisions has changed. record is true for the lease record.
// The member and status keys are not watched, because every write would wake every node.
func (s *Store) NotifyKeyChanged(record bool) {
	s.Inbox.PostExternal(func() {
		s.MarkOutdated()
		if record {
			s.onlyOwnRenewalSeen, s.renewedSinceWatchEvent = s.renewedSinceWatchEvent, false
		} else {
			s.cacheAllowed = false
		}
	})
}

// AllowWatchCache sets whether the next cycle may use the watch cache.
func (s *Store) AllowWatchCache(allowed bool) { s.cacheAllowed = allowed }

// ExpectOwnRenewalEvent sets whether the next watch event is expected to be this node's own renewal.
func (s *Store) ExpectOwnRenewalEvent(renewed bool) { s.renewedSinceWatchEvent = renewed }

// OnlyOwnRenewalSeen reports whether the watch event for this node's renewal is the only event since the last cycle.
func (s *Store) OnlyOwnRenewalSeen() bool { return s.onlyOwnRenewalSeen }

// MarkLeaseAcquired records that this node has acquired the lease and knows the resulting DCS content.
func (s *Store) MarkLeaseAcquired() { s.JustAcquired = true }

// ForceReadNextCycle makes the next cycle refresh the DCS content, because there are events other than the watch event
// for this node's own renewal.
func (s *Store) ForceReadNextCycle() { s.onlyOwnRenewalSeen = false }

// ReadCluster reads and decodes the current content of the DCS before the first HA cycle. Only the epoch is remembered.
func (s *Store) ReadCluster(ctx context.Context) (cluster.Cluster, error) {
	snap, err := s.Read(ctx)
	if err != nil {
		return cluster.Cluster{}, err
	}
	if record, err := s.Tracker.parseLeaseRecord(snap); err == nil {
		s.Tracker.startupEpoch = record.Epoch
	}
	return cluster.FromSnapshot(snap), nil
}

// InitializeKeyTxn returns a transaction that changes the initialize key, provided that it is unchanged.
func (s *Store) InitializeKeyTxn(op dcs.Op) dcs.Txn {
	return dcs.Txn{If: []dcs.Cond{{Key: cluster.KeyInitialize, Version: dcs.Version(s.Initialize.Version)}},
		Then: []dcs.Op{op}}
}

// ClearFailoverTxn returns a transaction that removes the failover request and leaves the reason for the requester.
func (s *Store) ClearFailoverTxn(refusal cluster.Failover) dcs.Txn {
	return dcs.Txn{
		If:   []dcs.Cond{{Key: cluster.KeyFailover, Version: dcs.Version(s.Failover.Version)}},
		Then: []dcs.Op{dcs.Put(cluster.KeyFailover, cluster.EncodeFailover(refusal))},
	}
}

// Client is the part of dcsclient.Client that the node uses.
type Client interface {
	// Cached is dcs.Store.Cached.
	Cached() (snap dcs.Snapshot, age time.Duration, ok bool)
	// Read is dcs.Store.Read.
	Read(ctx context.Context) (dcs.Snapshot, error)
	// Commit is dcs.Store.Commit.
	Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error)
	// OpenSession is dcs.Store.OpenSession.
	OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error)
	// Limits is dcs.Store.Limits.
	Limits() dcs.Limits
	// Stats returns the client's counters.
	Stats() dcsclient.Stats
	// Problems returns the problems that the DCS backend reports.
	Problems() []problem.Problem
}

// UnknownSuccessor is the result of NextLeaseHolder while the DCS is unreachable.
const UnknownSuccessor = "?"

// NextLeaseHolder returns the member that has acquired the lease since this node's epoch ended, "" if there is none, or
// UnknownSuccessor.
func (s *Store) NextLeaseHolder(ctx context.Context) string {
	call, cancel := s.Host.WithTimeout(ctx, time.Second)
	defer cancel()
	snap, err := s.Read(call)
	if err != nil {
		return UnknownSuccessor
	}
	leader, _ := snap.Item(lease.KeyLeader)
	if string(leader.Value) == s.Self.Name {
		return "" // The lease has not been released.
	}
	return string(leader.Value)
}
