//go:build linux

package embedded

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/fileowner"
)

// PrepareRejoin makes the next start of a stopped member join the DCS at the client URLs as a new voter. It returns the
// directory in which the member's previous etcd data is preserved, or "" if there was none.
func PrepareRejoin(e Config, clientURLs []string) (preserved string, err error) {
	err = fileowner.RunAsOwner(e.DataDir, func() error {
		if preserved, err = MoveDataAside(e); err != nil {
			return err
		}
		return PrepareJoin(e, clientURLs)
	})
	return preserved, err
}

// MoveDataAside moves the data of a stopped etcd member out of the way and returns its new path, or "" if there is
// none. The caller must be the owner of the data; see fileowner.RunAsOwner.
func MoveDataAside(e Config) (string, error) {
	if IsServerRunning(e) {
		return "", ErrRunning
	}
	// The data directory itself stays, because it may be a mount point.
	preserved := e.EtcdMemberDir() + ".old-" + time.Now().UTC().Format("20060102T150405.000")
	if err := os.Rename(e.EtcdMemberDir(), preserved); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	return preserved, atomicfile.Sync(e.DataDir)
}
