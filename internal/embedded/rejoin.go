//go:build linux

package embedded

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/pgregent/pgregent/internal/atomicfile"
	"github.com/pgregent/pgregent/internal/fileowner"
)

// Rejoin makes the next start of a stopped member join the DCS at the client URLs as a new voter. It returns the
// directory in which the member's previous etcd data is preserved, or "" if there was none.
func Rejoin(e Config, clientURLs []string) (preserved string, err error) {
	err = fileowner.Run(e.DataDir, func() error {
		if preserved, err = PreserveData(e); err != nil {
			return err
		}
		return Join(e, clientURLs)
	})
	return preserved, err
}

// PreserveData moves the data of a stopped etcd member out of the way and returns its new path, or "" if there is
// none. The caller must be the owner of the data; see fileowner.Run.
func PreserveData(e Config) (string, error) {
	if Running(e) {
		return "", ErrRunning
	}
	// The data directory itself stays, because it may be a mount point.
	preserved := e.MemberDir() + ".old-" + time.Now().UTC().Format("20060102T150405.000")
	if err := os.Rename(e.MemberDir(), preserved); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	return preserved, atomicfile.Sync(e.DataDir)
}
