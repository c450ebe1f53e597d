// Package logging writes the daemon's log as Patroni's log section describes it: plain text or JSON with Python's
// format strings, on standard error or in a file that is rotated by size.
package logging

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/pgregent/pgregent/internal/sys/logqueue"
)

// LevelCritical is Patroni's CRITICAL level, for fatal errors.
const LevelCritical = slog.LevelError + 4

// Names of the log file. Log shippers and logrotate rules that were written for Patroni expect PatroniFileName.
const (
	DefaultFileName = "pgregent.log"
	PatroniFileName = "patroni.log"
)

// Config holds the settings of the log section. The zero value writes plain text at level INFO.
type Config struct {
	Level        slog.Level
	JSON         bool
	Format       Format         // the zero value is Patroni's default
	DateFormat   string         // strftime format of asctime; the default is "2006-01-02 15:04:05,000"
	StaticFields map[string]any // added to every JSON record

	Dir      string      // directory of the log file; empty selects the writer passed to Open
	FileName string      // empty means DefaultFileName; a reload does not change it
	Mode     fs.FileMode // permissions of the file; 0 means 0640, subject to the umask
	FileSize int64       // size in bytes at which the file is rotated; 0 disables rotation
	FileNum  int         // number of rotated files to keep; 0 disables rotation
}

// Log is the daemon's log. It is safe for concurrent use, and logging never blocks on the destination.
type Log struct {
	*slog.Logger
	fallbackWriter io.Writer
	fileName       string
	out            *sharedOutput
}

// Open opens the log. fallback receives it while Config.Dir is empty.
func Open(c Config, fallback io.Writer) (*Log, error) {
	l := &Log{fallbackWriter: fallback, fileName: cmp.Or(c.FileName, DefaultFileName), out: new(sharedOutput)}
	apply, err := l.PrepareReload(c)
	if err != nil {
		return nil, err
	}
	apply()
	l.Logger = logqueue.New(slog.New(newHandler(l.out)))
	return l, nil
}

// PrepareReload opens the log file again, so that logrotate can be used too. Calling apply puts c into effect. The
// garbage collector closes the previous file after its last write.
func (l *Log) PrepareReload(c Config) (apply func(), err error) {
	to := l.fallbackWriter
	if c.Dir != "" {
		to, err = openFile(filepath.Join(c.Dir, l.fileName), c)
		if err != nil {
			return nil, fmt.Errorf("log.dir: %w", err)
		}
	}
	return func() { l.out.destination.Store(&destination{c, to}) }, nil
}

// Flush waits at most a second for queued records to be written.
func (l *Log) Flush() { logqueue.Flush(l.Logger, time.Second) }
