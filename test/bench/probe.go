package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// role is a server's role as observed over SQL.
type role string

const (
	roleDown      role = "down"      // stopped, starting or shutting down
	roleReplica   role = "replica"   // in recovery, not streaming
	roleStreaming role = "streaming" // in recovery and streaming
	rolePrimary   role = "primary"
)

// observation is a server state that a probe observed.
type observation struct {
	firstSeenAt time.Time
	role        role
	timeline    int
	lastSeenAt  time.Time // last time this state was confirmed
}

// probe polls one server and records its state changes.
type probe struct {
	dsn     string
	dataDir string // the server's data directory
	// steadyInterval is the polling interval while the server is a primary or streams.
	steadyInterval time.Duration
	cancel         context.CancelFunc
	done           sync.WaitGroup

	mu           sync.Mutex
	stateChanges []observation
}

// probeInterval is the polling interval, and thus the resolution of the measurements.
const probeInterval = 4 * time.Millisecond

// relaxedProbeInterval leaves the CPU to the servers while nothing changes. It does not delay the detection of a
// promotion, because a standby stops streaming for longer than this before it accepts writes.
const relaxedProbeInterval = 25 * time.Millisecond

const probeQuery = `select case when not pg_is_in_recovery() then 'primary'
  when exists (select from pg_stat_wal_receiver where status = 'streaming') then 'streaming' else 'replica' end,
  case when not pg_is_in_recovery() then ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int
  else coalesce((select received_tli from pg_stat_wal_receiver), 0) end`

// startProbe starts a probe for the server with data directory data and socket directory dir.
func startProbe(dir, data string, port int, steadyInterval time.Duration) *probe {
	ctx, cancel := context.WithCancel(context.Background())
	p := &probe{dsn: fmt.Sprintf("host=%s port=%d user=postgres dbname=postgres", dir, port), dataDir: data,
		steadyInterval: steadyInterval, cancel: cancel, stateChanges: []observation{{firstSeenAt: time.Now(), role: roleDown}}}
	p.done.Go(func() { p.run(ctx) })
	return p
}

var errNotAccepting = errors.New("the server does not accept connections")

// connect opens a session. It does not try while the server starts or stops, because every rejected connection forks a
// process.
func (p *probe) connect(ctx context.Context) (*pgx.Conn, error) {
	b, _ := os.ReadFile(filepath.Join(p.dataDir, "postmaster.pid"))
	lines := strings.Split(string(b), "\n")
	if len(lines) < 8 || strings.TrimSpace(lines[7]) != "ready" { // also applies to standbys
		return nil, errNotAccepting
	}
	return pgx.Connect(ctx, p.dsn+" application_name=probe")
}

func (p *probe) run(ctx context.Context) {
	var conn *pgx.Conn
	for ; ctx.Err() == nil; rig.Sleep(ctx, p.interval()) {
		call, cancel := context.WithTimeout(ctx, time.Second)
		var err error
		if conn == nil {
			conn, err = p.connect(call)
		}
		s := observation{role: roleDown}
		if err == nil {
			err = conn.QueryRow(call, probeQuery).Scan(&s.role, &s.timeline)
		}
		cancel()
		if err != nil {
			s = observation{role: roleDown}
			if conn != nil {
				_ = conn.Close(context.Background())
				conn = nil
			}
		}
		if ctx.Err() == nil {
			p.record(s)
		}
	}
	if conn != nil {
		_ = conn.Close(context.Background())
	}
}

func (p *probe) interval() time.Duration {
	if r := p.current().role; r == rolePrimary || r == roleStreaming {
		return p.steadyInterval
	}
	return probeInterval
}

func (p *probe) record(s observation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if last := &p.stateChanges[len(p.stateChanges)-1]; last.role == s.role && last.timeline == s.timeline {
		last.lastSeenAt = now
		return
	}
	s.firstSeenAt, s.lastSeenAt = now, now
	p.stateChanges = append(p.stateChanges, s)
}

// primaryIntervals returns the intervals in which the server was a primary and that ended after the given time.
func (p *probe) primaryIntervals(after time.Time) (out []observation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.stateChanges {
		if s.role == rolePrimary && s.lastSeenAt.After(after) {
			out = append(out, s)
		}
	}
	return out
}

func (p *probe) stop() {
	p.cancel()
	p.done.Wait()
}

// current returns the server's current state.
func (p *probe) current() observation {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stateChanges[len(p.stateChanges)-1]
}

// firstTimeInRole returns when the server first assumed role r after the given time, or the zero time.
func (p *probe) firstTimeInRole(after time.Time, r role) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.stateChanges {
		if s.role == r && s.firstSeenAt.After(after) {
			return s.firstSeenAt
		}
	}
	return time.Time{}
}
