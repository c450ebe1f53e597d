package pgproc

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// FindPIDsByEnv returns the IDs of the processes that were started with an environment entry, given as NAME=value. It
// omits processes whose environment the caller may not read, such as those of other users.
func FindPIDsByEnv(entry string) (pids []int) {
	files, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, file := range files {
		environ, _ := os.ReadFile(file)
		if slices.Contains(strings.Split(string(environ), "\x00"), entry) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			pids = append(pids, pid)
		}
	}
	return pids
}
