package dcsclient_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
	"github.com/pgregent/pgregent/problem"
)

// cachingStore is a backend with a cache, a problem, and sessions that writes renew.
type cachingStore struct{ dcs.Store }

func (cachingStore) Cached() (dcs.Snapshot, time.Duration, bool) {
	return dcs.Snapshot{Items: []dcs.Item{{Key: "leader"}}}, time.Second, true
}

func (cachingStore) Problems() []problem.Problem { return []problem.Problem{{Code: "quota"}} }

func (s cachingStore) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	session, err := s.Store.OpenSession(ctx, ttl)
	return writeRenewedSession{session}, err
}

type writeRenewedSession struct{ dcs.Session }

func (writeRenewedSession) SinceRenewal() (time.Duration, bool) { return 2 * time.Second, true }

// embeddingStore wraps a Store and its sessions as a user would, by embedding the interfaces.
type embeddingStore struct{ dcs.Store }

func (s embeddingStore) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	session, err := s.Store.OpenSession(ctx, ttl)
	return struct{ dcs.Session }{session}, err
}

func TestWrappingLosesNothing(t *testing.T) {
	backend := cachingStore{memory.NewServer(dcs.ProcessClock()).Open("/service/demo")}
	client := dcsclient.New(embeddingStore{backend})
	defer func() { _ = client.Close() }()

	snapshot, age, ok := client.Cached()
	require.True(t, ok)
	require.Equal(t, time.Second, age)
	require.Equal(t, []dcs.Item{{Key: "leader"}}, snapshot.Items)
	require.Equal(t, backend.Problems(), client.Problems())

	session, err := client.OpenSession(t.Context(), time.Minute)
	require.NoError(t, err)
	ago, ok := session.SinceRenewal()
	require.True(t, ok)
	require.Equal(t, 2*time.Second, ago)
}
