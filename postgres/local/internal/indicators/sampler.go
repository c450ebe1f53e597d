// Package indicators samples the feature.Indicators of the local server, regularly and on request.
//
// It uses short sessions of its own. Its queries can wait for locks that ordinary statements take, such as that of DROP
// SUBSCRIPTION, and must not make the server appear unresponsive to the HA loop.
package indicators

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

const (
	sampleInterval = time.Minute
	sampleTimeout  = 10 * time.Second
	// firstSampleDelay keeps a sample from competing with the start or promotion that has made it due.
	firstSampleDelay = 5 * time.Second
	// maxFailures is the number of consecutive failed samples at which Indicators.Error is set. The interval grows up to then,
	// because a login that waits for a lock leaves a process behind.
	maxFailures = 4

	// Each scan needs a session, so a regular sample scans only a few databases.
	scanInterval      = 5 * time.Minute
	maxScansPerSample = 4
	// minFreeConnections is the number of free connections below which no database is scanned. They are left to applications.
	minFreeConnections = 3
	// requestedScansTimeout limits the time that a requested sample spends on the databases.
	requestedScansTimeout = time.Second
)

// Config holds the dependencies of a Sampler that are not components.
type Config struct {
	Now func() time.Duration
	// UnverifiedChecksumFailure is given the time of the last checksum failure that PostgreSQL has counted, or zero. It
	// returns Indicators.ChecksumFailedAt.
	UnverifiedChecksumFailure func(ctx context.Context, counted time.Time) time.Time
}

// Sampler keeps the latest indicators. It is safe for concurrent use.
type Sampler struct {
	cfg      Config
	programs *programs.Runner
	client   *pgclient.Client

	mu        sync.Mutex
	latest    *feature.Indicators
	latestAt  time.Duration           // when the sample in latest began
	scans     map[string]databaseScan // by database; replaced, never modified
	startedAt time.Time               // the start of the postmaster that Poll has last seen
	role      postgres.Role           // its role
	running   bool                    // a regular sample is running
	dueAt     time.Duration
	failures  int
}

// New returns a Sampler. It does no I/O.
func New(cfg Config, runner *programs.Runner, client *pgclient.Client) *Sampler {
	return &Sampler{cfg: cfg, programs: runner, client: client}
}

// Latest returns the latest indicators, or nil if there are none yet.
func (s *Sampler) Latest() *feature.Indicators {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest
}

// Resample makes a sample due, because the latest one is known to be outdated.
func (s *Sampler) Resample() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dueAt = 0
}

// Poll starts a sample in the background if one is due. st describes a responding server, and activeSubscriptions is the
// number of its subscriptions that have a worker. A new subscription is sampled at once, because the forecasts would
// otherwise promise its rows.
func (s *Sampler) Poll(ctx context.Context, st postgres.Status, activeSubscriptions int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.cfg.Now()
	if !st.PostmasterStart.Equal(s.startedAt) || st.Role != s.role {
		s.startedAt = st.PostmasterStart
		s.role = st.Role
		s.scans = nil // A restart can load other collation libraries.
		s.dueAt = now + firstSampleDelay
	}
	isCurrent := s.latest != nil && s.failures == 0
	hasNewSubscription := isCurrent && activeSubscriptions > len(s.latest.Subscriptions)
	if isDue := now >= s.dueAt || hasNewSubscription; s.running || !isDue {
		return
	}
	s.running = true
	s.dueAt = now + sampleInterval
	go s.sampleRegularly(ctx)
}

func (s *Sampler) sampleRegularly(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	conn, err := s.client.ConnectLocal(ctx, pgsql.StatementTimeoutFor(ctx))
	if err == nil {
		_, err = s.sample(ctx, conn, false)
		pgsql.Close(conn)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = false
	if err == nil {
		return
	}
	s.failures = min(s.failures+1, maxFailures)
	s.dueAt += time.Duration(s.failures-1) * sampleInterval
	if s.failures == maxFailures {
		stale := *cmp.Or(s.latest, &feature.Indicators{})
		stale.Error = pgclient.DescribeError(err)
		s.latest = &stale
	}
}

// Sample takes a sample now over a session with the local server, and makes it the latest. The databases that it has no time
// to scan keep their last results.
func (s *Sampler) Sample(ctx context.Context, conn *pgconn.PgConn) (*feature.Indicators, error) {
	return s.sample(ctx, conn, true)
}

func (s *Sampler) sample(ctx context.Context, conn *pgconn.PgConn, requested bool) (*feature.Indicators, error) {
	began := s.cfg.Now()
	var server serverSample
	if err := pgsql.QueryJSON(ctx, conn, &server, serverSQL(s.programs.Major())); err != nil {
		return nil, err
	}
	found := &server.Indicators
	found.ChecksumFailedAt = s.cfg.UnverifiedChecksumFailure(ctx, found.ChecksumFailedAt)
	scans := s.scanDatabases(ctx, server, requested)
	for _, name := range slices.Sorted(maps.Keys(scans)) {
		found.StaleCollations = append(found.StaleCollations, scans[name].collations...)
		if sequence := scans[name].sequence; sequence.Used > 0 {
			found.Sequences = append(found.Sequences, sequence)
		}
	}
	slices.SortStableFunc(found.Sequences, func(a, b feature.SequenceUsage) int { return cmp.Compare(b.Used, a.Used) })

	s.mu.Lock()
	defer s.mu.Unlock()
	if began >= s.latestAt { // A slow sample must not replace a later one.
		s.latest = found
		s.latestAt = began
		s.scans = scans
		s.failures = 0
	}
	return found, nil
}

// scanDatabases returns the scans of all databases, after it has repeated those that have waited longest. It repeats none
// while no WAL is written. A database that cannot be scanned keeps its last result.
func (s *Sampler) scanDatabases(ctx context.Context, server serverSample, requested bool) map[string]databaseScan {
	s.mu.Lock()
	last := s.scans
	s.mu.Unlock()
	remaining := maxScansPerSample
	if requested {
		remaining = len(server.Databases)
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, requestedScansTimeout)
		defer cancel()
	}
	if server.ConnectionLimit-server.Connections < minFreeConnections {
		remaining = 0
	}
	scans := map[string]databaseScan{}
	byLastAttempt := func(a, b string) int { return cmp.Compare(last[a].attemptedAt, last[b].attemptedAt) }
	for _, name := range slices.SortedFunc(maps.Keys(server.Databases), byLastAttempt) {
		scan := last[name]
		now := s.cfg.Now()
		isOld := scan.attemptedAt == 0 || now-scan.attemptedAt >= scanInterval
		isDue := requested || isOld && scan.walEnd != server.WALEnd
		isBlocked := server.Databases[name]
		if mayScan := remaining > 0 && ctx.Err() == nil; mayScan && isDue && !isBlocked {
			remaining--
			found, err := s.scanDatabase(ctx, name)
			if err == nil {
				scan = found
				scan.walEnd = server.WALEnd
			}
			if err == nil || !requested { // Frequent requests must not postpone the regular scan, which has more time.
				scan.attemptedAt = now
			}
		}
		scans[name] = scan
	}
	return scans
}
