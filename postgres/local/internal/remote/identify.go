// Package remote asks another server for its identity, timeline history, WAL and tablespaces, and compares its
// timelines with the local ones.
package remote

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Inspector queries other servers. It is safe for concurrent use.
type Inspector struct {
	dir      *datadir.Dir
	programs *programs.Runner
	client   *pgclient.Client
	log      *slog.Logger

	lastMatch atomic.Pointer[matchedTimelineStart] // see conflictingTimeline
}

// New returns an Inspector. It does no I/O.
func New(dir *datadir.Dir, runner *programs.Runner, client *pgclient.Client, log *slog.Logger) *Inspector {
	return &Inspector{
		dir:      dir,
		programs: runner,
		client:   client,
		log:      log,
	}
}

// Identify implements local.Server.Identify, which documents it.
func (in *Inspector) Identify(ctx context.Context, from postgres.Source) (info postgres.TimelineInfo, err error) {
	ctx, cancel := context.WithTimeout(ctx, pgclient.QueryTimeout)
	defer cancel()
	hosts := strings.Split(from.Host, ",")
	lines, errs, answered := make([]postgres.TimelineInfo, len(hosts)), make([]error, len(hosts)), make(chan int, len(hosts))
	for i, host := range hosts {
		one := from
		one.Host = host
		go func() {
			lines[i], errs[i] = in.identify(ctx, one, 0)
			lines[i].Host = host
			answered <- i
		}()
	}
	for range hosts {
		if i := <-answered; errs[i] == nil && !lines[i].Replica {
			return lines[i], nil
		}
	}
	best := -1
	for i := range hosts { // the first wins a tie, to keep the choice stable
		if errs[i] == nil && (best < 0 || lines[i].Position.Compare(lines[best].Position) > 0) {
			best = i
		}
	}
	if best < 0 {
		return info, errors.Join(errs...)
	}
	return lines[best], nil
}

// How long and how often IdentifyOncePromoted asks a standby whether it has been promoted.
const (
	promotionWait         = time.Second
	promotionPollInterval = 4 * time.Millisecond
)

// IdentifyOncePromoted implements part of feature.FastFailover. from must have a single host.
func (in *Inspector) IdentifyOncePromoted(ctx context.Context, from postgres.Source) (postgres.TimelineInfo, error) {
	info, err := in.identify(ctx, from, promotionWait)
	info.Host = from.Host
	return info, err
}

// identify queries one host. It first waits up to wait for a standby to be promoted.
func (in *Inspector) identify(ctx context.Context, from postgres.Source, wait time.Duration) (info postgres.TimelineInfo, err error) {
	defer fsutil.WrapError(&err, fmt.Sprintf("identify %s at %s port %d", from.Name, from.Host, from.Port))
	conn, err := in.client.Connect(ctx, pgclient.Target{Host: from.Host, Port: from.Port, Account: pgclient.Replication, Replication: true})
	if err != nil {
		return info, err
	}
	defer pgsql.Close(conn)
	// The server reports this setting at the start of a session (PostgreSQL 14 and later), and again after a promotion.
	// It is read first, so that a standby's position is never taken for that of a primary.
	replica := conn.ParameterStatus("in_hot_standby") == "on"
	for until := time.Now().Add(wait); replica && time.Now().Before(until); {
		if err := osproc.Sleep(ctx, promotionPollInterval); err != nil {
			return info, err
		}
		if err := pgsql.Exec(ctx, conn, "SHOW in_hot_standby"); err != nil { // The report follows any command.
			return info, err
		}
		replica = conn.ParameterStatus("in_hot_standby") == "on"
	}
	if info, err = pgsql.IdentifySystem(ctx, conn); err != nil {
		return info, err
	}
	if err := in.checkSameMajor(from.Name, conn.ParameterStatus("server_version")); err != nil {
		return postgres.TimelineInfo{}, err
	}
	info.Replica = replica
	info.History = wal.History{Tip: info.Position.Timeline}
	if info.Position.Timeline > 1 {
		row, err := pgsql.QueryReplicationRow(ctx, conn, fmt.Sprintf("TIMELINE_HISTORY %d", info.Position.Timeline), 2)
		if err != nil {
			return info, err
		}
		info.HistoryFile = wal.HistoryFile{Timeline: info.Position.Timeline, Content: string(row[1])}
		if info.History, err = wal.ParseHistory(info.Position.Timeline, row[1]); err != nil {
			return info, err
		}
	}
	info.ConflictingTimeline, err = in.conflictingTimeline(ctx, from, info)
	if err == nil {
		return info, nil
	}
	if walIsGone := errors.Is(err, postgres.ErrWALRemoved) || errors.Is(err, fs.ErrNotExist); !walIsGone && !from.Remote {
		return info, err // The source may be out of connections; the next attempt can complete the comparison.
	}
	in.log.DebugContext(ctx, "failed to compare timelines", "source", from.Name, "error", err)
	return info, nil
}

// checkSameMajor returns ErrMajor for a source of another major version, whose incompatible files pg_basebackup would
// copy anyway. version has the form "19.1 (Debian 19.1-1)". An unparsable version is left for PostgreSQL to reject.
func (in *Inspector) checkSameMajor(name, version string) error {
	major, err := programs.ParseMajor("postgres (PostgreSQL) " + version)
	if err != nil || major == in.programs.Major() {
		return nil
	}
	return fmt.Errorf("%w: %s runs PostgreSQL %d, but this member's binaries are version %d", postgres.ErrMajor,
		name, major, in.programs.Major())
}
