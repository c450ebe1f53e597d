//go:build linux

package local

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// TestWALTransfer gives a standby the commits that its crashed primary never sent, and promotes it.
func TestWALTransfer(t *testing.T) {
	for _, major := range pgtest.Versions() {
		t.Run(major, func(t *testing.T) { testWALTransfer(t, major) })
	}
}

func testWALTransfer(t *testing.T, major string) {
	ctx := t.Context()
	a := newRig(t, major, nil).primary()
	b := newRig(t, major, nil).follow(a)
	a.sql("CREATE TABLE public.unsent (filler text)")
	b.waitRows(a)

	// The standby retries a port on which nothing listens, and would wait for an hour between attempts.
	settings, unreachable := b.settings(), a.asUpstream()
	settings.Parameters["wal_retrieve_retry_interval"] = "1h"
	unreachable.Port = 1
	_, err := b.Configure(ctx, settings, postgres.RoleReplica, unreachable)
	b.must(err)
	b.must(b.Reload(ctx))
	b.eventually("streaming stops", func() bool { return a.sql("SELECT count(*) FROM pg_stat_replication") == "0" })
	a.sql("WITH i AS (INSERT INTO public.unsent SELECT repeat('x', 100) FROM generate_series(1, 1000)) SELECT 1")
	a.proc.Kill()

	end, err := a.WALEndFromTail(ctx)
	require.NoError(t, err)
	from := b.Observe(ctx).Position()
	require.Less(t, from.LSN, end.LSN)
	data, err := a.ReadWAL(ctx, from, end.LSN)
	require.NoError(t, err)

	_, err = a.ReadWAL(ctx, from, from.LSN+wal.MaxTransfer+1)
	require.ErrorContains(t, err, "invalid range")

	otherLineage := bytes.Clone(data)
	otherLineage[0]++
	require.ErrorContains(t, b.AppendWAL(ctx, from, end.LSN, otherLineage), "differs")
	require.Error(t, b.AppendWAL(ctx, from, end.LSN, data[:len(data)/2]))
	later := from
	later.LSN += 8
	withGap, err := a.ReadWAL(ctx, later, end.LSN)
	require.NoError(t, err)
	require.ErrorContains(t, b.AppendWAL(ctx, later, end.LSN, withGap), "before")
	require.Equal(t, from, b.Observe(ctx).Position())

	bounded, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for range 2 { // A repeated request changes nothing.
		require.NoError(t, b.AppendWAL(bounded, from, end.LSN, data))
		require.Equal(t, end, b.Observe(ctx).Position())
	}
	b.must(b.Promote(ctx, "", 0))
	require.Equal(t, "1000", b.sql("SELECT count(*) FROM public.unsent"))
	require.ErrorContains(t, b.AppendWAL(ctx, from, end.LSN, data), "not a running standby")
}

// TestWALTransferAcrossTimelines passes WAL in parts that end inside a record, at the end of a segment, and after a
// timeline switch. The standby is then promoted with all of it.
func TestWALTransferAcrossTimelines(t *testing.T) {
	for _, major := range pgtest.Versions() {
		t.Run(major, func(t *testing.T) { testWALTransferAcrossTimelines(t, major) })
	}
}

func testWALTransferAcrossTimelines(t *testing.T, major string) {
	const pageSize = 8192
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	a := newRig(t, major, nil).primary()
	sender, b := newRig(t, major, nil).follow(a), newRig(t, major, nil).follow(a)
	_, err := b.Configure(ctx, b.settings(), postgres.RoleReplica, postgres.Upstream{})
	b.must(err)
	b.must(b.StopReceiving(ctx))
	a.sql("SELECT pg_logical_emit_message(true, 'test', repeat('x', 100000))")
	a.sql("SELECT pg_switch_wal()")
	a.sql("CREATE TABLE public.unsent AS SELECT generate_series(1, 1000)")
	sender.waitRows(a)
	a.proc.Kill()

	from := b.Observe(ctx).Position()
	pass := func(to wal.Position) {
		t.Helper()
		start := wal.Position{Timeline: to.Timeline, LSN: from.LSN}
		data, err := sender.ReadWAL(ctx, start, to.LSN)
		require.NoError(t, err)
		require.NoError(t, b.AppendWAL(ctx, start, to.LSN, data))
		from = b.Observe(ctx).Position()
		require.Equal(t, to.LSN, from.LSN)
	}
	pass(wal.Position{Timeline: 1, LSN: (from.LSN/pageSize + 5) * pageSize})
	require.Less(t, b.Observe(ctx).Replayed, from.LSN, "the WAL ends inside a record")

	sender.must(sender.Promote(ctx, "first", 3)) // It skips timeline 2.
	sender.proc.Kill()
	end, err := sender.WALEnd(ctx)
	require.NoError(t, err)
	pass(wal.Position{Timeline: end.Timeline, LSN: end.LSN - end.LSN%wal.MaxTransfer})
	require.EqualValues(t, 1, from.Timeline)
	pass(end)
	require.Equal(t, end, from)
	require.Equal(t, "first", b.Observe(ctx).History.PromotionID(end.Timeline))

	b.must(b.Promote(ctx, "second", 0))
	require.Equal(t, "1000", b.sql("SELECT count(*) FROM public.unsent"))
}
