package etcd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/problem"
)

// By default, etcd keeps every revision, and rejects the writes of all its users once its database file has reached the
// quota. Each renewal of the leader lease adds a revision, so the Store that renews the lease also watches the space.

const (
	// leaseKey is the key that the leader puts at every renewal.
	leaseKey = "lease"
	// defaultQuota is etcd's default for --quota-backend-bytes.
	defaultQuota = 2 << 30
	// revisionOverhead is etcd's own estimate of the bytes that a put takes in addition to its key and value.
	revisionOverhead = 256
	// noRevision counts as compacted in every etcd, so a request to compact it only tests the permission.
	noRevision = -1

	spaceCheckInterval = time.Minute
	spaceCheckTimeout  = 10 * time.Second
	// forecastHorizon is how long before the quota is reached the warning appears.
	forecastHorizon = 31 * 24 * time.Hour
	// minGrowthPeriod is how long the database must have grown for a forecast. With the recommended retention of an hour,
	// etcd compacts for the first time after two.
	minGrowthPeriod = 3 * time.Hour
)

// fullError is the error of a write that etcd has rejected because of its quota.
type fullError struct{ error }

func (e fullError) Unwrap() error { return e.error }

// Remedy replaces the agent's general remedy for a write that has failed.
func (fullError) Remedy() string {
	return "run `etcdctl compact REVISION` with the revision from `etcdctl endpoint status -w json`, `etcdctl defrag` for one server " +
		"at a time, and `etcdctl alarm disarm`; then start etcd's servers with --auto-compaction-retention=1h"
}

// usage is the state of an etcd member's database. Sizes are in bytes.
type usage struct {
	at       time.Time
	revision int64
	fileSize int64 // what the quota limits; only a defragmentation reduces it
	inUse    int64 // the part of the file that is not free for reuse; a compaction reduces it
	quota    int64 // negative if there is none
}

// isNearQuota reports whether size calls for action. The last third is left for the writes until a compaction has
// finished, and for the pages that the compaction itself needs.
func (u usage) isNearQuota(size int64) bool { return u.quota > 0 && size >= u.quota/3*2 }

// growth follows the size of the database since it was last compacted.
type growth struct{ first, last usage }

func (g *growth) add(u usage) {
	// The size in use also varies by a few pages without a compaction.
	wasCompacted := u.inUse < g.last.inUse-u.quota/1000
	if wasReplaced := u.revision < g.first.revision; wasCompacted || wasReplaced || g.first.at.IsZero() {
		g.first = u
	}
	g.last = u
}

// reachesQuotaSoon reports whether the database is full within forecastHorizon if it keeps growing at the same rate.
func (g *growth) reachesQuotaSoon() bool {
	period := g.last.at.Sub(g.first.at)
	if period < minGrowthPeriod || g.last.quota < 0 {
		return false
	}
	perSecond := float64(g.last.inUse-g.first.inUse) / period.Seconds()
	return perSecond*forecastHorizon.Seconds() >= float64(g.last.quota-g.last.inUse)
}

// spaceMonitor is the state of a Store's checks of etcd's space.
type spaceMonitor struct {
	growth growth // used only by the running check

	mu         sync.Mutex
	isChecking bool
	checkedAt  time.Time
	allowance  int64 // the bytes that the Store may write until the next check
	problem    problem.Problem
	isFull     bool // etcd has rejected a write for lack of space since the lease was last put
}

// checkSpaceIfDue starts a check in the background if the committed txn has put the lease, and either time has passed or
// the Store's writes have used a noticeable part of the remaining space.
func (s *Store) checkSpaceIfDue(txn dcs.Txn) {
	m := &s.space
	m.mu.Lock()
	defer m.mu.Unlock()
	isLeader := false
	for _, o := range txn.Then {
		m.allowance -= int64(revisionOverhead + len(o.Key) + len(o.Value))
		isLeader = isLeader || o.Key == leaseKey && !o.Delete
	}
	m.isFull = m.isFull && !isLeader
	isDue := m.allowance < 0 || time.Since(m.checkedAt) >= spaceCheckInterval
	if !isLeader || !isDue || m.isChecking {
		return
	}
	m.isChecking = true
	go func() {
		found, err := s.checkSpace()
		m.mu.Lock()
		defer m.mu.Unlock()
		m.isChecking = false
		m.checkedAt = time.Now()
		// Other members and other clusters write too, so this Store's share is small.
		last := m.growth.last
		m.allowance = (cmp.Or(max(last.quota, 0), defaultQuota) - last.inUse) / 64
		if err == nil {
			m.problem = found
		}
	}()
}

// recordFailure records the error of a commit.
func (m *spaceMonitor) recordFailure(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isFull = m.isFull || errors.Is(err, rpctypes.ErrNoSpace)
}

// currentProblem returns the result of the last check. It expires, because a former leader no longer checks.
func (m *spaceMonitor) currentProblem() problem.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.checkedAt) > 2*spaceCheckInterval {
		return problem.Problem{}
	}
	found := m.problem
	if m.isFull && found.Code != "" {
		found.Cause, found.Remedy = "etcd's database file has reached its quota", fullError{}.Remedy()
	}
	return found
}

// checkSpace measures the database, compacts it if that is necessary and allowed, and returns the problem to report, if any.
func (s *Store) checkSpace() (problem.Problem, error) {
	ctx, cancel := context.WithTimeout(s.ctx, spaceCheckTimeout)
	defer cancel()
	config := s.pool.currentConfig()
	u, err := s.readUsage(ctx, config)
	if err != nil {
		s.config.Logger.DebugContext(ctx, "etcd: failed to read the size of the database", "error", err)
		return problem.Problem{}, err
	}
	g := &s.space.growth
	g.add(u)
	found := problem.Problem{Code: problemcode.DCSFillingUp,
		Remedy: "start etcd's servers with --auto-compaction-retention=1h, and two hours later defragment one at a time"}
	switch {
	case u.isNearQuota(u.fileSize):
		found.Cause = "etcd's database file has reached two thirds of the quota at which etcd rejects all writes"
	case g.reachesQuotaSoon():
		found.Cause = "etcd's database grows without compaction, and will reach its quota within a month"
	default:
		return problem.Problem{}, nil
	}
	if config.ForbidCompaction {
		found.Cause += "; etcd3.forbid_compaction keeps the leader from compacting it"
		return found, nil
	}
	if u.isNearQuota(u.inUse) {
		err = s.compact(ctx)
	} else { // The operator must know in advance if the leader will not be able to help.
		err = s.requestCompaction(ctx, noRevision)
	}
	switch {
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		found.Cause += "; the leader cannot compact it, because its etcd user lacks the role root"
	case err != nil && !errors.Is(err, rpctypes.ErrCompacted): // by the leader of another cluster, for example
		found.Cause += "; the leader has failed to compact it"
		s.config.Logger.DebugContext(ctx, "etcd: failed to compact", "error", err)
	}
	return found, nil
}

// compact discards the older revisions, and keeps the newer half of those that were added since the growth began. A
// client whose watch resumes from a discarded revision has to read its keys again.
func (s *Store) compact(ctx context.Context) error {
	g := &s.space.growth
	revision := (g.first.revision + g.last.revision) / 2
	g.first = g.last // If this frees too little, the next compaction goes further.
	err := s.requestCompaction(ctx, revision)
	if err == nil {
		s.config.Logger.InfoContext(ctx, "etcd: compacted old revisions", "revision", revision, "bytes_in_use", g.last.inUse,
			"quota", g.last.quota)
	}
	return err
}

func (s *Store) requestCompaction(ctx context.Context, revision int64) error {
	_, err := hedgedCall(ctx, s, hedged.Idempotent,
		func(ctx context.Context, _ *endpoint, cl *clientv3.Client) (*clientv3.CompactResponse, error) {
			return cl.Compact(ctx, revision)
		})
	return err
}

// readUsage asks one member. All members store the same revisions, so their sizes in use are about the same.
func (s *Store) readUsage(ctx context.Context, config Config) (usage, error) {
	type response struct {
		*pb.StatusResponse
		url string
	}
	r, err := hedgedCall(ctx, s, hedged.ReadOnly, func(ctx context.Context, e *endpoint, cl *clientv3.Client) (response, error) {
		status, err := pb.NewMaintenanceClient(cl.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
		return response{status, e.url}, err
	})
	if err != nil {
		return usage{}, err
	}
	u := usage{at: time.Now(), revision: r.Header.GetRevision(), fileSize: r.DbSize, inUse: r.DbSizeInUse, quota: r.DbSizeQuota}
	if u.quota == 0 {
		u.quota = cmp.Or(readQuotaMetric(ctx, config, r.url), s.space.growth.last.quota, defaultQuota)
	}
	return u, nil
}

// readQuotaMetric returns the quota of a server before etcd 3.6, which reports it only as a metric. It returns 0 if the
// client URL does not serve that metric.
func readQuotaMetric(ctx context.Context, config Config, url string) int64 {
	ctx, cancel := context.WithTimeout(ctx, spaceCheckTimeout/2) // The rest is for the compaction.
	defer cancel()
	tlsConfig, err := config.tlsConfig()
	if err != nil {
		return 0
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/metrics", nil)
	if err != nil {
		return 0
	}
	response, err := (&http.Transport{TLSClientConfig: tlsConfig, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return 0
	}
	defer func() { _ = response.Body.Close() }()
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		if text, ok := strings.CutPrefix(lines.Text(), "etcd_server_quota_backend_bytes "); ok {
			quota, _ := strconv.ParseFloat(text, 64)
			return int64(quota)
		}
	}
	return 0
}
