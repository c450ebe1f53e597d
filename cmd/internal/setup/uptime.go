package setup

import (
	"fmt"
	"io/fs"
	"strconv"
	"strings"
	"time"
)

// uptime returns how long this machine or container has been running, given its /proc. That is the age of process 1, because
// /proc/uptime describes the host of a container.
func uptime(proc fs.FS) (age time.Duration, known bool) {
	const (
		startTimeField = 19 // counted from the field after the command name; see proc_pid_stat(5)
		clockTick      = 10 * time.Millisecond
	)
	stat, _ := fs.ReadFile(proc, "1/stat")
	fields := strings.Fields(string(stat[strings.LastIndex(string(stat), ")")+1:]))
	if len(fields) <= startTimeField {
		return 0, false
	}
	ticks, err := strconv.ParseInt(fields[startTimeField], 10, 64)
	if err != nil {
		return 0, false
	}
	host, _ := fs.ReadFile(proc, "uptime")
	var seconds float64
	if _, err := fmt.Sscan(string(host), &seconds); err != nil {
		return 0, false
	}
	// A container runtime that emulates /proc/uptime can make the difference negative.
	age = time.Duration(seconds*float64(time.Second)) - time.Duration(ticks)*clockTick
	return age, age >= 0
}
