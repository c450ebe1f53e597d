package settings

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// checkSharedMemory returns a reason if the kernel would refuse the server's shared memory. It maps the memory as the
// server does and unmaps it untouched.
func (m *Manager) checkSharedMemory(size uint64, huge bool) string {
	flags := unix.MAP_SHARED | unix.MAP_ANONYMOUS
	kind := "shared memory"
	if huge {
		flags |= unix.MAP_HUGETLB
		kind = "huge pages"
	}
	if size > 1<<46 {
		return fmt.Sprintf("PostgreSQL would need %d MB of shared memory, which exceeds the address space", size>>20)
	}
	grants := func(size uint64) bool {
		if size == 0 {
			return true
		}
		mapped, err := unix.Mmap(-1, 0, int(size), unix.PROT_READ|unix.PROT_WRITE, flags)
		if err == nil {
			err = unix.Munmap(mapped)
		}
		return !errors.Is(err, unix.ENOMEM)
	}
	if grants(size) {
		return ""
	}
	// With strict accounting, the running server holds memory that it would release before restarting.
	mode, _ := os.ReadFile("/proc/sys/vm/overcommit_memory")
	if huge || strings.TrimSpace(string(mode)) == "2" {
		if pid, err := m.dir.PostmasterPID(); err == nil {
			if held := sharedMemorySize(pid); held > 0 && grants(size-min(size, held)) {
				return ""
			}
		}
	}
	return fmt.Sprintf("PostgreSQL would need %d MB of %s, which this machine cannot allocate", size>>20, kind)
}

// sharedMemorySize returns the size of a postmaster's shared memory in bytes.
func sharedMemorySize(pid int) uint64 {
	maps := osproc.ReadProc(pid, "maps")
	var sum uint64
	for line := range strings.Lines(maps) {
		line = strings.TrimSpace(line)
		if !strings.HasSuffix(line, "/dev/zero (deleted)") && !strings.HasSuffix(line, "/anon_hugepage (deleted)") {
			continue
		}
		var from, to uint64
		if _, err := fmt.Sscanf(line, "%x-%x", &from, &to); err == nil {
			sum += to - from
		}
	}
	return sum
}
