//go:build linux

package local

import (
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/postgres/wal"
)

// A standby loses power while it receives the first segment of timeline 2 (hazard B17).
//
//make:ci
func TestCrashInFirstSegment(t *testing.T) {
	const segmentSize, sectorSize = 16 << 20, 512
	major := postgrestest.NewestVersion()
	primary := newRig(t, major, nil).primary()
	follow := func() *rig { return newRig(t, major, nil).follow(primary) }
	promoted, tornCopy, tornParent, abandoned := follow(), follow(), follow(), follow()
	primary.sql("CREATE TABLE public.acknowledged AS SELECT generate_series(1, 1000)")
	lastCommit := primary.Observe(t.Context()).Current
	for _, standby := range []*rig{tornCopy, tornParent, abandoned} {
		standby.waitRows(primary)
		standby.proc.Kill()
	}
	promoted.waitRows(primary)
	require.NoError(t, promoted.Promote(t.Context(), "abandoned", 0))

	segment := func(timeline wal.Timeline) string { return timeline.SegmentName(lastCommit, segmentSize) }
	receive := func(r *rig, names ...string) {
		for _, name := range names {
			data, err := os.ReadFile(promoted.dir.WALFile(name))
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(r.dir.WALFile(name), data, 0o600))
		}
	}
	page := int(lastCommit%segmentSize)/datadir.PageSize*datadir.PageSize - 2*datadir.PageSize
	lose := func(r *rig, name string, from, to int) {
		data, err := os.ReadFile(r.dir.WALFile(name))
		require.NoError(t, err)
		clear(data[from:to])
		require.NoError(t, os.WriteFile(r.dir.WALFile(name), data, 0o600))
	}

	for standby, torn := range map[*rig]string{tornCopy: segment(2), tornParent: segment(1)} {
		receive(standby, wal.Timeline(2).HistoryFileName(), segment(2))
		lose(standby, torn, page+sectorSize, page+2*sectorSize)
		standby.start(postgres.RoleReplica, standby.settings(), postgres.Upstream{})
		require.NoError(t, standby.Promote(t.Context(), "", 0), "a page of %s is torn", torn)
		require.Equal(t, "1000", standby.sql("SELECT count(*) FROM public.acknowledged"), "a page of %s is torn", torn)
	}

	receive(abandoned, wal.Timeline(2).HistoryFileName())
	tornCopy.proc.Kill()
	for state, upstream := range map[string]*rig{"on timeline 2": promoted, "down": tornCopy} {
		_, err := abandoned.Configure(t.Context(), abandoned.settings(), postgres.RoleReplica, upstream.asUpstream())
		require.NoError(t, err)
		_, err = abandoned.Command(t.Context(), postgres.RoleReplica)
		require.NoError(t, err)
		require.FileExists(t, abandoned.dir.WALFile(wal.Timeline(2).HistoryFileName()), "the upstream is %s", state)
	}

	// The leader continues timeline 1.
	for _, hasSegment := range []bool{true, false} {
		receive(abandoned, wal.Timeline(2).HistoryFileName())
		if hasSegment {
			receive(abandoned, segment(2))
			lose(abandoned, segment(2), page, segmentSize)
		}
		primary.sql("INSERT INTO public.acknowledged VALUES (0)")
		abandoned.start(postgres.RoleReplica, abandoned.settings(), primary.asUpstream())
		abandoned.waitRows(primary)
		abandoned.proc.Kill()
	}
}

// A promotion that was stopped between its history file and its first record has added no WAL. Another member can therefore take
// over, or the old leader can continue, and the stopped member follows either without a rewind.
func TestPromotionStoppedBeforeFirstRecord(t *testing.T) {
	const segmentSize = 16 << 20
	ctx, major := t.Context(), postgrestest.NewestVersion()
	primary := newRig(t, major, nil).primary()
	follow := func() *rig { return newRig(t, major, nil).follow(primary) }
	promoted, successor, stopped := follow(), follow(), []*rig{follow(), follow()}
	_, err := successor.Configure(ctx, successor.settings(), postgres.RoleReplica, postgres.Upstream{})
	successor.must(err)
	successor.must(successor.StopReceiving(ctx))
	primary.sql("CREATE TABLE public.acknowledged AS SELECT generate_series(1, 1000)")
	primary.proc.Stop(syscall.SIGINT) // The other standbys receive all WAL.
	promoted.must(promoted.Promote(ctx, "stopped", 2))
	fork := promoted.Observe(ctx).History.BranchPoint(2)
	for _, r := range stopped {
		r.eventually("the WAL is replayed", func() bool { return r.Observe(ctx).Replayed == fork.LSN })
		r.proc.Kill()
		for _, name := range []string{wal.Timeline(2).HistoryFileName(), wal.Timeline(2).SegmentName(fork.LSN, segmentSize)} {
			data, err := os.ReadFile(promoted.dir.WALFile(name))
			require.NoError(t, err)
			if len(data) == segmentSize {
				clear(data[fork.LSN%segmentSize:])
			}
			require.NoError(t, os.WriteFile(r.dir.WALFile(name), data, 0o600))
		}
		end, err := r.WALEnd(ctx)
		require.NoError(t, err)
		require.Equal(t, fork, end)
	}

	sender, from := stopped[0], successor.Observe(ctx).Position()
	sender.start(postgres.RoleReplica, sender.settings(), postgres.Upstream{})
	sender.eventually("a restart changes nothing", func() bool { return sender.Observe(ctx).Position() == fork })
	sender.proc.Kill()
	data, err := sender.ReadWAL(ctx, from, fork.LSN)
	require.NoError(t, err)
	require.NoError(t, successor.AppendWAL(ctx, from, fork.LSN, data))
	successor.must(successor.Promote(ctx, "successor", 3))
	primary.start(postgres.RolePrimary, primary.settings(), postgres.Upstream{})

	for i, leader := range []*rig{successor, primary} {
		leader.sql("INSERT INTO public.acknowledged VALUES (0)")
		info, err := leader.Identify(ctx, leader.source())
		require.NoError(t, err)
		up := leader.asUpstream()
		up.History = info.HistoryFile
		stopped[i].start(postgres.RoleReplica, stopped[i].settings(), up)
		stopped[i].waitRows(leader)
		require.Equal(t, "1001", stopped[i].sql("SELECT count(*) FROM public.acknowledged"))
	}
}

// A standby that is still on timeline 1 streams across several promotions in one segment. The last leader has never had a file of
// timeline 2, and has ended timeline 3 with archiving on.
func TestStreamingAcrossPromotionsInOneSegment(t *testing.T) {
	ctx, major := t.Context(), postgrestest.NewestVersion()
	primary := newRig(t, major, nil).primary()
	follow := func() *rig { return newRig(t, major, nil).follow(primary) }
	sender, leader, lagging := follow(), follow(), follow()
	restart := func(r *rig) {
		r.proc.Stop(syscall.SIGINT)
		settings := r.settings()
		settings.Parameters["archive_mode"], settings.Parameters["archive_command"] = "on", "true"
		r.start(postgres.RoleReplica, settings, postgres.Upstream{})
	}
	primary.sql("CREATE TABLE public.t AS SELECT 1 AS i")
	for _, r := range []*rig{sender, leader, lagging} {
		r.waitRows(primary)
	}
	lagging.proc.Stop(syscall.SIGINT)
	restart(leader)
	primary.sql("INSERT INTO public.t VALUES (2)")
	sender.waitRows(primary)
	primary.proc.Kill()

	sender.must(sender.Promote(ctx, "first", 2))
	sender.proc.Stop(syscall.SIGINT)
	sender.start(postgres.RoleReplica, sender.settings(), postgres.Upstream{})
	sender.must(sender.Promote(ctx, "second", 3))
	sender.proc.Kill()
	end, err := sender.WALEnd(ctx)
	require.NoError(t, err)
	from := wal.Position{Timeline: end.Timeline, LSN: leader.Observe(ctx).Position().LSN}
	data, err := sender.ReadWAL(ctx, from, end.LSN)
	require.NoError(t, err)
	require.NoError(t, leader.AppendWAL(ctx, from, end.LSN, data))
	leader.must(leader.Promote(ctx, "third", 4))
	for tl := wal.Timeline(2); tl <= 4; tl++ {
		require.FileExists(t, leader.dir.WALFile(tl.SegmentName(from.LSN, 16<<20)))
	}

	lagging.streamsFrom(leader)
	require.Equal(t, "2", lagging.sql("SELECT count(*) FROM public.t"))
}
