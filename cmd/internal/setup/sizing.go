package setup

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/pyvalue"
)

const megabyte = 1 << 20

// minMemory is the least that --memory accepts.
const minMemory = 64 * megabyte

// memoryParameters returns PostgreSQL's memory settings for a server that has the given number of bytes to itself. The
// shares follow the recommendations of the PostgreSQL manual.
func memoryParameters(memory int64) map[string]string {
	format := func(bytes int64) string { return fmt.Sprintf("%dMB", bytes/megabyte) }
	return map[string]string{
		"shared_buffers":       format(memory / 4),
		"effective_cache_size": format(memory / 4 * 3),
		"maintenance_work_mem": format(min(memory/16, 2048*megabyte)),
	}
}

var memTotalPattern = regexp.MustCompile(`(?m)^MemTotal: +(\d+) kB`)

// availableMemory returns the value of --memory in bytes. The default is the memory of the machine, or the limit of its
// container if that is lower.
func availableMemory(option string) (int64, error) {
	if option != "" {
		memory, ok := pyvalue.ParseBytes(option)
		if !ok || memory < minMemory {
			return 0, fmt.Errorf("--memory is %q, expected a size of at least 64MB, such as 512MB or 16GB", option)
		}
		return memory, nil
	}
	info, _ := os.ReadFile("/proc/meminfo")
	match := memTotalPattern.FindSubmatch(info)
	if match == nil {
		return 0, fmt.Errorf("cannot find the size of this machine's memory in /proc/meminfo; set --memory")
	}
	memory, err := strconv.ParseInt(string(match[1]), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("/proc/meminfo: %w", err)
	}
	memory *= 1024
	for _, file := range []string{"/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"} {
		text, _ := os.ReadFile(file)
		if limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil {
			memory = min(memory, limit)
		}
	}
	return max(memory, minMemory), nil
}
