//go:build linux

package local

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/postgres/wal"
)

// TestWALEndMatchesFlushPosition kills servers whose WAL ends in awkward places, and compares with what they had flushed.
func TestWALEndMatchesFlushPosition(t *testing.T) {
	for _, major := range pgtest.Versions() {
		t.Run(major, func(t *testing.T) {
			r := newRig(t, major, func(c *Config) {
				c.InitdbOptions = append(c.InitdbOptions, "wal-segsize=1")
			}).primary()
			cases := map[string]func() wal.LSN{
				"a commit": func() wal.LSN {
					return r.flushed("CREATE TABLE public.t AS SELECT generate_series(1, 1000) AS i")
				},
				"a checkpoint":     func() wal.LSN { return r.flushed("CHECKPOINT") },
				"a segment switch": func() wal.LSN { r.sql("SELECT pg_switch_wal()"); return r.flushed("SELECT 1") },
				"a final segment switch": func() wal.LSN {
					r.flushed("SELECT 1")
					at, err := wal.ParseLSN(r.sql("SELECT pg_switch_wal()"))
					r.must(err)
					return at - at%(1<<20) + 1<<20
				},
				"a full page":    func() wal.LSN { return r.fillTo(datadir.PageSize) },
				"a full segment": func() wal.LSN { return r.fillTo(1 << 20) },
				"many segments": func() wal.LSN {
					return r.flushed("CREATE TABLE public.u AS SELECT generate_series(1, 100000) AS i")
				},
				"a record that spans segments": func() wal.LSN {
					return r.flushed("SELECT pg_logical_emit_message(true, 'x', repeat('x', 3 << 20))")
				},
			}
			for name, write := range cases {
				want := write()
				r.proc.Kill()
				end, err := r.WALEnd(t.Context())
				if err != nil || end != (wal.Position{Timeline: 1, LSN: want}) {
					t.Errorf("after %s: the WAL ends at %v (%v), flushed was %v", name, end, err, want)
				}
				if tail, err := r.WALEndFromTail(t.Context()); err != nil || tail != end {
					t.Errorf("after %s: the tail of the WAL ends at %v (%v), want %v", name, tail, err, end)
				}
				r.start(postgres.RolePrimary, r.settings(), postgres.Upstream{})
			}
		})
	}
}

// TestWALEndFromTail checks that the segments before the tail are not read, and that the search goes back to the last
// complete record if the WAL ends in an incomplete one.
func TestWALEndFromTail(t *testing.T) {
	const size = 1 << 20
	r := newRig(t, postgrestest.NewestVersion(), func(c *Config) {
		c.InitdbOptions = append(c.InitdbOptions, "wal-segsize=1")
	}).primary()
	emit := func(bytes int) wal.LSN {
		end, err := wal.ParseLSN(r.sql(fmt.Sprintf("SELECT pg_logical_emit_message(true, 'x', repeat('x', %d))", bytes)))
		r.must(err)
		return end
	}
	first := emit(3 * size)
	emit(3 * size)
	last := emit(4 * size)
	r.proc.Kill()
	ends := func() (all, tail wal.LSN) {
		a, err := r.WALEnd(t.Context())
		r.must(err)
		b, err := r.WALEndFromTail(t.Context())
		r.must(err)
		return a.LSN, b.LSN
	}
	// overwrite damages the last page of the segment that contains at.
	overwrite := func(at wal.LSN) {
		f, err := os.OpenFile(r.dir.WALFile(wal.Timeline(1).SegmentName(at, size)), os.O_WRONLY, 0)
		r.must(err)
		_, err = f.WriteAt([]byte("damaged"), size-100)
		r.must(err)
		r.must(f.Close())
	}

	overwrite(first - size)
	if all, tail := ends(); all >= first || tail <= last {
		t.Errorf("damage before %v: the WAL ends at %v, and its tail at %v; want the latter after %v", first, all, tail, last)
	}
	for _, at := range []wal.LSN{last + size, last} { // The commit record may be in the next segment.
		r.must(os.RemoveAll(r.dir.WALFile(wal.Timeline(1).SegmentName(at, size))))
	}
	if all, tail := ends(); tail != all {
		t.Errorf("incomplete record: the WAL ends at %v, but its tail at %v", all, tail)
	}
}

// Preallocated, empty WAL segments must not break WALEnd. A switchover under load leaves them, and a member that cannot
// read its WAL would be reinitialized.
func TestWALEndWithPreallocatedSegments(t *testing.T) {
	const size = 1 << 20
	r := newRig(t, postgrestest.NewestVersion(), func(c *Config) {
		c.InitdbOptions = append(c.InitdbOptions, "wal-segsize=1")
	}).primary()
	for name, write := range map[string]func() wal.LSN{
		"a commit": func() wal.LSN {
			return r.flushed("CREATE TABLE public.t AS SELECT generate_series(1, 1000) AS i")
		},
		"a full segment": func() wal.LSN { return r.fillTo(size) },
	} {
		want := write()
		r.proc.Kill()
		for i := range wal.LSN(20) {
			file := r.dir.WALFile(wal.Timeline(1).SegmentName(want+(i+1)*size, size))
			if _, err := os.Stat(file); err == nil {
				continue
			}
			r.must(os.WriteFile(file, make([]byte, size), 0o600))
		}
		end, err := r.WALEnd(t.Context())
		if err != nil || end != (wal.Position{Timeline: 1, LSN: want}) {
			t.Errorf("after %s: the WAL ends at %v (%v), flushed was %v", name, end, err, want)
		}
		r.start(postgres.RolePrimary, r.settings(), postgres.Upstream{})
	}
}

// With archiving, a shutdown switches to a new segment, and the skipped range holds no data. Without archiving, no
// switch is reported wherever the checkpoint is.
func TestSwitchedByShutdown(t *testing.T) {
	const size = 1 << 20
	for _, major := range pgtest.Versions() {
		t.Run(major, func(t *testing.T) {
			r := newRig(t, major, func(c *Config) {
				c.InitdbOptions = append(c.InitdbOptions, "wal-segsize=1")
			}).primary()
			r.fillTo(size)
			r.proc.Stop(syscall.SIGINT)
			c, err := ReadControl(r.cfg.DataDir)
			r.must(err)
			if c.State != postgres.ControlShutDown || c.SwitchLSN != 0 {
				t.Errorf("without an archive: %+v", c)
			}
			s := r.settings()
			s.Parameters["archive_mode"], s.Parameters["archive_command"] = "on", "true"
			r.start(postgres.RolePrimary, s, postgres.Upstream{})
			end := r.flushed("SELECT 1")
			r.proc.Stop(syscall.SIGINT)
			c, err = ReadControl(r.cfg.DataDir)
			r.must(err)
			// PostgreSQL may have logged the running transactions meanwhile.
			if c.SwitchLSN < end || c.SwitchLSN > end+1000 || c.Checkpoint.LSN != end-end%size+size+datadir.SegmentHeaderSize {
				t.Errorf("written up to %v; switched at %v, checkpoint at %v", end, c.SwitchLSN,
					c.Checkpoint.LSN)
			}
		})
	}
}

// flushed runs a statement and waits until all WAL is flushed; it returns the end.
func (r *rig) flushed(statement string) wal.LSN {
	r.t.Helper()
	r.sql(statement)
	r.sql("CREATE TABLE IF NOT EXISTS public.flush (i int)") // a commit flushes what was before it
	r.sql("INSERT INTO public.flush VALUES (1)")
	for {
		text := r.sql("SELECT CASE WHEN pg_current_wal_flush_lsn() = pg_current_wal_insert_lsn() THEN pg_current_wal_flush_lsn()::text END")
		if text != "" {
			lsn, err := wal.ParseLSN(text)
			r.must(err)
			return lsn
		}
		<-time.After(20 * time.Millisecond)
	}
}

// fillTo writes until the WAL ends exactly at a multiple of size.
func (r *rig) fillTo(size int) wal.LSN {
	r.t.Helper()
	at := r.flushed("SELECT 1")
	overhead := 150 // of a message and its commit; adjusted by measurement
	conn := r.session("", nil)
	defer pgsql.Close(conn)
	for range 1000 {
		left, inPage := size-int(at)%size, datadir.PageSize-int(at)%datadir.PageSize
		if left == size {
			return at
		}
		length := inPage - overhead
		if length < 400 { // shorter messages have a different overhead, so aim for the next page
			length = inPage + 400
		}
		r.must(pgsql.Exec(r.t.Context(), conn, fmt.Sprintf("SELECT pg_logical_emit_message(true, 'x', repeat('x', %d))",
			length)))
		text, err := pgsql.QueryText(r.t.Context(), conn, "SELECT pg_current_wal_flush_lsn()")
		r.must(err)
		now, err := wal.ParseLSN(text)
		r.must(err)
		if length+overhead <= inPage && int(now-at)-length < 300 {
			overhead = int(now-at) - length
			if now%datadir.PageSize < 1024 && now%datadir.PageSize > 0 {
				overhead -= datadir.PageHeaderSize // it crossed a page boundary
			}
		}
		at = now
	}
	r.t.Fatalf("no record ended at a multiple of %d", size)
	return 0
}

// TestCommandCompletesFirstSegments uses a segment far beyond the end of the WAL, which no server reads (hazard B17).
func TestCommandCompletesFirstSegments(t *testing.T) {
	const start = wal.LSN(1 << 40)
	r := newRig(t, postgrestest.NewestVersion(), nil)
	r.must(r.Initdb(t.Context(), nil))
	path := func(timeline wal.Timeline) string { return r.dir.WALFile(timeline.SegmentName(start, 16<<20)) }
	history := wal.History{Tip: 2, Switches: []wal.Switch{{Timeline: 1, LSN: start + datadir.PageSize}}}
	r.must(os.WriteFile(r.dir.WALFile(wal.Timeline(2).HistoryFileName()), []byte(history.String()), 0o600))
	page := make([]byte, datadir.PageSize)
	r.must(os.WriteFile(path(2), page, 0o600))
	binary.NativeEndian.PutUint64(page[8:], uint64(start))
	r.must(os.WriteFile(path(1), page, 0o600))

	_, err := r.Configure(t.Context(), r.settings(), postgres.RoleReplica, postgres.Upstream{})
	r.must(err)
	_, err = r.Command(t.Context(), postgres.RoleReplica)
	r.must(err)
	if got, err := os.ReadFile(path(2)); err != nil || !bytes.Equal(got, page) {
		t.Errorf("the segment of timeline 2 lacks the page of timeline 1 (%v)", err)
	}
}
