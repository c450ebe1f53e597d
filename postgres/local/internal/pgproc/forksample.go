package pgproc

import (
	"strings"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// ForkSample shows whether a postmaster creates processes. The zero value means unknown.
type ForkSample struct {
	PID         int
	IsSuspended bool // by a signal or a debugger
	// pageFaults grows with every fork, because the parent's pages become copy-on-write. Unlike CPU time, it does not
	// grow while the process spins.
	pageFaults uint64
}

// SampleForks returns a sample of a process.
func SampleForks(pid int) ForkSample {
	stat := osproc.ReadStat(pid)
	if stat.State == "" {
		return ForkSample{}
	}
	return ForkSample{PID: pid, IsSuspended: strings.EqualFold(stat.State, "T"), pageFaults: stat.PageFaults}
}

// IsUnchangedSince reports whether the process is known to have created no process since the earlier sample.
func (a ForkSample) IsUnchangedSince(earlier ForkSample) bool {
	return a.pageFaults != 0 && a.PID == earlier.PID && a.pageFaults == earlier.pageFaults
}
