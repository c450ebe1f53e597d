package serverlog

import (
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// receiverLogTailBytes is how much of a log file is searched for the WAL receiver's error, in bytes.
const receiverLogTailBytes = 64 << 10

// receiverErrorPattern matches the messages with which PostgreSQL gives up an attempt to stream.
var receiverErrorPattern = regexp.MustCompile(`^(streaming replication receiver .*could not connect|` +
	`could not connect to the primary server|could not start WAL streaming|could not receive (data from WAL stream|` +
	`database system identifier|timeline history)|database system identifier differs|highest timeline |` +
	`terminating walreceiver due to timeout|new timeline \d+ (forked off|is not a child))`)

// FileSizes returns the current size of each file that the server logs to.
func (l *Log) FileSizes() map[string]int64 {
	sizes := map[string]int64{l.path: fsutil.FileSize(l.path)}
	for _, file := range l.collectorFiles() {
		sizes[file] = fsutil.FileSize(file)
	}
	return sizes
}

// LastReceiverError returns the last error of the WAL receiver that was logged after the offsets, or "".
func (l *Log) LastReceiverError(offsets map[string]int64) string {
	for _, file := range append(l.collectorFiles(), l.path) {
		for _, entry := range slices.Backward(parseFile(file, readTail(file, offsets[file]))) {
			if entry.Severity != "" && receiverErrorPattern.MatchString(entry.Message) {
				entry.Message, _, _ = strings.Cut(entry.Message, "\n")
				return entry.text()
			}
		}
	}
	return ""
}

// readTail returns the complete lines of a file after an offset, at most the last receiverLogTailBytes bytes.
func readTail(path string, offset int64) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer func() { _ = f.Close() }()
	end := fsutil.FileSize(path)
	if offset > end { // the file was truncated
		offset = 0
	}
	start := max(offset, end-receiverLogTailBytes)
	b, _ := io.ReadAll(io.NewSectionReader(f, start, end-start))
	text := string(b)
	if start > offset {
		_, text, _ = strings.Cut(text, "\n")
	}
	return text[:strings.LastIndexByte(text, '\n')+1]
}
