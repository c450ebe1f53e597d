package fence

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// syncWaitReader tells whether a backend waits for synchronous standbys. It asks PostgreSQL's own queue, which the walsenders
// update even while the backend is stopped. So it needs no SQL and no agent, and it is right for every value of
// synchronous_standby_names and synchronous_commit.
//
// It holds the addresses of two variables that PostgreSQL exports to extensions. All processes of a server share them.
type syncWaitReader struct {
	myProc         uintptr // MyProc: points to the backend's PGPROC in shared memory
	xactLastRecEnd uintptr // XactLastRecEnd: the end of the backend's last WAL record, which is what a commit waits for
}

// newSyncWaitReader reads the executable of a postmaster, so it can block on the disk.
func newSyncWaitReader(postmaster int) (*syncWaitReader, error) {
	executable, err := elf.Open(osproc.ProcPath(postmaster, "exe"))
	if err != nil {
		return nil, err
	}
	defer func() { _ = executable.Close() }()
	symbols, _ := executable.DynamicSymbols() // A static executable has none.
	var r syncWaitReader
	shift := entryPoint(postmaster) - uintptr(executable.Entry)
	for _, s := range symbols {
		switch s.Name {
		case "MyProc":
			r.myProc = shift + uintptr(s.Value)
		case "XactLastRecEnd":
			r.xactLastRecEnd = shift + uintptr(s.Value)
		}
	}
	if r.myProc == 0 || r.xactLastRecEnd == 0 || executable.Class != elf.ELFCLASS64 {
		return nil, fmt.Errorf("%s is not a 64-bit PostgreSQL server", executablePath(postmaster))
	}
	if _, err := r.isWaiting(postmaster); err != nil {
		return nil, fmt.Errorf("read the server's memory, which kernel.yama.ptrace_scope above 1 forbids: %w", err)
	}
	return &r, nil
}

// entryPoint returns the address at which a 64-bit process began to run. See getauxval(3).
func entryPoint(pid int) uintptr {
	const atEntry = 9
	for vector := []byte(osproc.ReadProc(pid, "auxv")); len(vector) >= 16; vector = vector[16:] {
		if binary.NativeEndian.Uint64(vector) == atEntry {
			return uintptr(binary.NativeEndian.Uint64(vector[8:]))
		}
	}
	return 0
}

const (
	maxPGPROCSize  = 1024 // of all supported versions
	syncRepWaiting = 1    // SYNC_REP_WAITING in syncrep.h
)

// isWaiting reports whether a process is in the queue of SyncRepWaitForLSN. Its PGPROC then has the fields waitLSN and
// syncRepState next to each other. Their offset varies with the version and the build, so they are found by their values.
func (r *syncWaitReader) isWaiting(pid int) (bool, error) {
	var lsn, address [8]byte
	if err := readMemory(pid, r.xactLastRecEnd, lsn[:]); err != nil || lsn == [8]byte{} {
		return false, err
	}
	if err := readMemory(pid, r.myProc, address[:]); err != nil {
		return false, err
	}
	var proc [maxPGPROCSize]byte
	err := readMemory(pid, uintptr(binary.NativeEndian.Uint64(address[:])), proc[:])
	return bytes.Contains(proc[:], binary.NativeEndian.AppendUint32(lsn[:], syncRepWaiting)), err
}

// readMemory copies from another process. It needs no file descriptor, so it works when those are exhausted.
func readMemory(pid int, address uintptr, into []byte) error {
	local := unix.Iovec{Base: &into[0]}
	local.SetLen(len(into))
	_, err := unix.ProcessVMReadv(pid, []unix.Iovec{local}, []unix.RemoteIovec{{Base: address, Len: len(into)}}, 0)
	return err
}
