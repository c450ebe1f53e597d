package logging

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// rotatingFile is a log file that is rotated as Patroni's is: NAME.1 is the newest of the previous files. It is not
// safe for concurrent use.
type rotatingFile struct {
	path    string
	config  Config
	current *os.File
}

func openFile(path string, c Config) (*rotatingFile, error) {
	f := &rotatingFile{path: path, config: c}
	return f, f.open()
}

// open opens the file at f.path and closes the previous one. After an error, the previous one remains in use.
func (f *rotatingFile) open() error {
	next, err := os.OpenFile(f.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, cmp.Or(f.config.Mode, 0o640))
	if err != nil {
		return err
	}
	if f.config.Mode != 0 {
		if err := next.Chmod(f.config.Mode); err != nil {
			return errors.Join(err, next.Close())
		}
	}
	if f.current != nil {
		_ = f.current.Close() // Every write has reported its own error.
	}
	f.current = next
	return nil
}

// Write appends one record. If the rotation fails, the record goes to the file that is open, and the next one retries.
func (f *rotatingFile) Write(record []byte) (int, error) {
	var rotateErr error
	if f.wouldExceedLimit(len(record)) {
		rotateErr = f.rotate()
	}
	n, err := f.current.Write(record)
	return n, errors.Join(err, rotateErr)
}

// wouldExceedLimit reports whether n more bytes would exceed the size limit. It asks the file system, because another
// program may have truncated the file.
func (f *rotatingFile) wouldExceedLimit(n int) bool {
	if f.config.FileSize <= 0 || f.config.FileNum <= 0 {
		return false
	}
	info, err := f.current.Stat()
	return err == nil && info.Size() > 0 && info.Size()+int64(n) > f.config.FileSize
}

func (f *rotatingFile) rotate() error {
	// Only the names before the first unused one move, so repeating a failed rotation discards nothing.
	last := 0
	for last < f.config.FileNum {
		if _, err := os.Lstat(f.rotatedPath(last)); errors.Is(err, fs.ErrNotExist) {
			break
		}
		last++
	}
	for n := last; n > 0; n-- {
		if err := os.Rename(f.rotatedPath(n-1), f.rotatedPath(n)); err != nil {
			return err
		}
	}
	return f.open()
}

// rotatedPath returns the path of the nth previous file, or of the current file if n is 0.
func (f *rotatingFile) rotatedPath(n int) string {
	if n == 0 {
		return f.path
	}
	return fmt.Sprintf("%s.%d", f.path, n)
}
