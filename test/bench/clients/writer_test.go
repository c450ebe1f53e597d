package clients

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// writer records when the commits of one client were acknowledged.
type writer struct {
	name    string
	outages []float64 // in seconds, one for each fault

	mu      sync.Mutex
	commits []time.Time
	rows    []time.Time // the value of commits.at in each acknowledged row, if the client reads it
}

// insertReturning is like insert, and returns the value that identifies the row.
const insertReturning = insert + " RETURNING at"

// recordRow is like recordCommit for a client that runs insertReturning.
func (w *writer) recordRow(at time.Time) {
	w.recordCommit()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.rows = append(w.rows, at)
}

func (w *writer) recordCommit() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.commits = append(w.commits, time.Now())
}

// recoveredCommits is the number of commits after which a client has recovered. One is not enough, because a pool may
// stall again on its next dead connection.
const recoveredCommits = 25

// outageSince returns the longest interval between two commits that ends after since. ok is false until the client has
// recovered.
func (w *writer) outageSince(since time.Time) (outage time.Duration, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	count := 0
	for i := len(w.commits) - 1; i > 0 && w.commits[i].After(since); i-- {
		outage = max(outage, w.commits[i].Sub(w.commits[i-1]))
		count++
	}
	return outage, count >= recoveredCommits
}

func TestOutageSince(t *testing.T) {
	var w writer
	now := time.Now()
	commit := func(count int, interval time.Duration) {
		for range count {
			now = now.Add(interval)
			w.commits = append(w.commits, now)
		}
	}
	commit(recoveredCommits, time.Minute)
	fault := now.Add(time.Millisecond)
	commit(1, commitInterval) // This acknowledgement was already in transit.
	_, ok := w.outageSince(fault)
	require.False(t, ok)

	commit(1, time.Second)
	commit(recoveredCommits, commitInterval)
	outage, ok := w.outageSince(fault)
	require.True(t, ok)
	require.Equal(t, time.Second, outage)
}

// startServerWriter measures the outage at the servers. It keeps a session open on every member and commits on whichever
// is the primary, so it needs no time to detect a failure or to connect.
func (c *cluster) startServerWriter() *writer {
	w := &writer{name: "at the servers"}
	ctx := c.b.Context()
	var sessions sync.WaitGroup
	c.b.Cleanup(sessions.Wait)
	for _, m := range c.Members {
		sessions.Go(func() { w.runOnServer(ctx, c.connInfo(m.Host, m.PGPort)) })
	}
	return w
}

// runOnServer keeps a session open on one server until ctx is done, and commits whenever that server is the primary.
func (w *writer) runOnServer(ctx context.Context, connInfo string) {
	for ctx.Err() == nil {
		w.commitWhilePrimary(ctx, connInfo+" connect_timeout=2")
		rig.Sleep(ctx, commitInterval)
	}
}

// commitWhilePrimary runs one session, until its first error.
func (w *writer) commitWhilePrimary(ctx context.Context, connInfo string) {
	conn, err := pgx.Connect(ctx, connInfo)
	if err != nil {
		return
	}
	defer func() { _ = conn.Close(ctx) }()
	for standby := true; err == nil; rig.Sleep(ctx, commitInterval) {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		if standby {
			err = conn.QueryRow(attempt, "SELECT pg_is_in_recovery()").Scan(&standby)
		}
		if err == nil && !standby {
			var at time.Time
			if err = conn.QueryRow(attempt, insertReturning).Scan(&at); err == nil {
				w.recordRow(at)
			}
		}
		cancel()
	}
}
