package pgproc

import (
	"strings"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// IOSample is a sample of a process's I/O activity. The counters are only compared, so they are kept as text.
type IOSample struct {
	written  string // bytes passed to write calls
	sleeps   string // voluntary context switches
	diskWait bool   // in uninterruptible sleep
}

// SampleIO samples the I/O activity of the process. Values that cannot be read are left empty.
func (c Child) SampleIO() IOSample {
	counters := osproc.ReadProc(c.PID, "io")
	status := osproc.ReadProc(c.PID, "status")
	return IOSample{
		written:  osproc.ProcField(counters, "wchar"),
		sleeps:   osproc.ProcField(status, "voluntary_ctxt_switches"),
		diskWait: strings.HasPrefix(osproc.ProcField(status, "State"), "D"),
	}
}

// AdvancedSince reports whether the process has completed any I/O since an earlier sample. A long fsync writes nothing,
// but the process wakes up whenever the storage completes a request. On hung storage it does not.
func (s IOSample) AdvancedSince(earlier IOSample) bool {
	return s.written != earlier.written || s.diskWait && s.sleeps != earlier.sleeps
}
