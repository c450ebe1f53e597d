package pgproc

import (
	"bytes"
	"os"
	"strconv"
	"strings"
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
	const state, minorFaults, majorFaults = 0, 7, 9 // the fields after the command name; see proc_pid_stat(5)
	stat, _ := os.ReadFile(ProcPath(pid, "stat"))
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) <= majorFaults {
		return ForkSample{}
	}
	minor, _ := strconv.ParseUint(fields[minorFaults], 10, 64)
	major, _ := strconv.ParseUint(fields[majorFaults], 10, 64)
	return ForkSample{PID: pid, IsSuspended: strings.EqualFold(fields[state], "T"), pageFaults: minor + major}
}

// IsUnchangedSince reports whether the process is known to have created no process since the earlier sample.
func (a ForkSample) IsUnchangedSince(earlier ForkSample) bool {
	return a.pageFaults != 0 && a.PID == earlier.PID && a.pageFaults == earlier.pageFaults
}
