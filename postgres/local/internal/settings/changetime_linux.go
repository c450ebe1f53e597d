package settings

import (
	"io/fs"
	"syscall"
	"time"
)

// changeTime returns when a file last changed. Unlike the modification time, mv and cp -p do not preserve it.
func changeTime(info fs.FileInfo) time.Time {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return time.Unix(stat.Ctim.Unix())
	}
	return info.ModTime()
}
