package server

import (
	"os"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// A member is idle nearly all the time, so its CPU time depends on how often it wakes up, and on how many threads each
// wakeup involves.

// tuneProcess sizes the Go runtime for the DCS of one cluster. It must run before etcd starts.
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
}
