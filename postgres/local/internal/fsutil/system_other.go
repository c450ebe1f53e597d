//go:build !linux

package fsutil

import (
	"os"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// These functions only make the package compile: local.Open fails on this system.

// IsMountPoint returns false.
func IsMountPoint(string) bool { return false }

// FreeSpace is not supported.
func FreeSpace(string) (uint64, error) { return 0, osproc.ErrUnsupported }

// IsWritable returns false.
func IsWritable(string) bool { return false }

// OwnerOf returns -1.
func OwnerOf(os.FileInfo) int { return -1 }

// SyncFileSystem is not supported.
func SyncFileSystem(string) error { return osproc.ErrUnsupported }

// FileID identifies a file regardless of its name.
type FileID struct{}

// FileIDAndLinkCount returns zero values.
func FileIDAndLinkCount(os.FileInfo) (id FileID, links uint64) { return FileID{}, 0 }
