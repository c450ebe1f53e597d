package pgproc

import (
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// FindPIDsByEnv returns the IDs of the processes that were started with an environment entry, given as NAME=value. It
// omits processes whose environment the caller may not read, such as those of other users.
func FindPIDsByEnv(entry string) (pids []int) {
	for _, pid := range osproc.PIDs() {
		if slices.Contains(strings.Split(osproc.ReadProc(pid, "environ"), "\x00"), entry) {
			pids = append(pids, pid)
		}
	}
	return pids
}
