package server

import (
	"os"
	"runtime"
	"runtime/debug"
	"time"
	_ "unsafe" // for go:linkname

	"go.uber.org/zap/zapcore"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// A member is idle nearly all the time, so its CPU time depends on how often it wakes up, and on how many threads each
// wakeup involves.

// etcd has no settings for these intervals. If a new version renames one, the variable here is merely unused, and
// TestEtcdIntervalsAreLinked fails.
var (
	//go:linkname proberInterval go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp.proberInterval
	proberInterval time.Duration
	//go:linkname watchResyncPeriod go.etcd.io/etcd/server/v3/storage/mvcc.watchResyncPeriod
	watchResyncPeriod time.Duration
)

// tuneProcess sizes the Go runtime and etcd's background work for the DCS of one cluster. It must run before etcd starts.
func tuneProcess() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(50)
	}
	runtime.MemProfileRate = 0
	// A raft message passes through several goroutines. With more processors, each step wakes another thread.
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
	// The monitor thread also frees that processor while a goroutine waits for the disk, so the slack must stay small.
	osproc.SetTimerSlack(time.Millisecond)

	// The prober makes a TLS handshake with each peer, only to log the peer's health and clock difference. raft does not use it.
	proberInterval = 10 * time.Minute
	// This period delays only the watches that have to catch up with past revisions. Agents watch from the current one.
	watchResyncPeriod = time.Second
}

// withoutProberWarning drops the warning that etcd repeats every 5 s from the start of a peer until its next probe. etcd logs a
// lost connection to a peer separately.
type withoutProberWarning struct{ zapcore.Core }

// With implements zapcore.Core.
func (c withoutProberWarning) With(fields []zapcore.Field) zapcore.Core {
	return withoutProberWarning{c.Core.With(fields)}
}

// Check implements zapcore.Core.
func (c withoutProberWarning) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if entry.Message == "prober detected unhealthy status" {
		return checked
	}
	return c.Core.Check(entry, checked)
}
