//go:build linux

package embedded

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/atomicfile"
)

// Action is what a Request asks for.
type Action string

// Values of Action.
const (
	ActionBootstrap       Action = "bootstrap"
	ActionJoin            Action = "join"
	ActionForceNewCluster Action = "force-new-cluster"
	ActionRestore         Action = "restore"
)

// Request tells the next start of a member to do something other than restart from its data. It is stored in the data
// directory, so a wiped directory has none.
type Request struct {
	Action Action `json:"action"`
	// Expires, if not zero, is when the request lapses.
	Expires time.Time `json:"expires,omitzero"`
	// BootID identifies the boot during which Expires was set. After a reboot, the clock may be behind.
	BootID string `json:"boot_id,omitempty"`
}

// ErrHasData is returned by Bootstrap and Join if the data directory already belongs to a member.
var ErrHasData = errors.New("the data directory of the embedded etcd is not empty")

// ErrRunning is returned by the functions that need a stopped member.
var ErrRunning = errors.New("the embedded etcd is running; stop pgregent on this machine first")

func (c Config) requestFile() string { return filepath.Join(c.DataDir, "request.json") }

// MemberDir returns the directory in which etcd keeps all of its data.
func (c Config) MemberDir() string { return filepath.Join(c.DataDir, "member") }

// RestoreFile returns the path of the snapshot of an ActionRestore.
func (c Config) RestoreFile() string { return filepath.Join(c.DataDir, "restore.db") }

// HasData reports whether the data directory contains a write-ahead log, from which etcd would restart.
func HasData(c Config) bool {
	entries, _ := os.ReadDir(filepath.Join(c.MemberDir(), "wal"))
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".wal") {
			return true
		}
	}
	return false
}

// Bootstrap makes the next start create a new cluster with this member as its only voter. It may be repeated until
// then.
func Bootstrap(c Config) error {
	if HasData(c) {
		return fmt.Errorf("%w: %s", ErrHasData, c.DataDir)
	}
	return submitStartRequest(c, Request{Action: ActionBootstrap}, Members{{Name: c.Name}})
}

// Join makes the next start join the cluster that serves clients at one of the URLs. The member adds itself as a
// learner, retries until that succeeds, and promotes itself. It replaces a member that has its name and peer address.
// Join may be repeated until the member has started.
func Join(c Config, clientURLs []string) error {
	if HasData(c) {
		return fmt.Errorf("%w: %s", ErrHasData, c.DataDir)
	}
	if len(clientURLs) == 0 {
		return errors.New("no address of a member to join")
	}
	return submitStartRequest(c, Request{Action: ActionJoin}, Members{{ClientURLs: clientURLs}})
}

// RestartAsNewCluster makes a member whose agent is running remove all other members and keep its data. It stops the
// server, which the agent then restarts. The request lapses after validity and at a reboot, so that it cannot take effect
// long after the caller has failed. A removed member that reaches this one later stops for good; see Removed.
//
// The caller must ensure that the other members are not running, or else there will be two clusters.
func RestartAsNewCluster(ctx context.Context, c Config, validity time.Duration) error {
	if err := checkCanForceNewCluster(c); err != nil {
		return err
	}
	request := Request{Action: ActionForceNewCluster, Expires: time.Now().Add(validity), BootID: bootID()}
	if err := WriteRequest(c, request); err != nil {
		return err
	}
	return Stop(ctx, c)
}

func bootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, only the expiry applies
	return strings.TrimSpace(string(id))
}

func checkCanForceNewCluster(c Config) error {
	if !HasData(c) {
		return fmt.Errorf("%s contains no etcd data; use another member, or restore a snapshot", c.DataDir)
	}
	members, err := KnownMembers(c)
	if err != nil {
		return err
	}
	if self, ok := members.Find(c.Name); ok && self.Learner {
		return fmt.Errorf("%s is a learner, whose data may be incomplete; use a voter, or restore a snapshot", c.Name)
	}
	return nil
}

// RestoreData makes the next start create a new cluster from a snapshot, with this member as its only voter. Existing
// data is then moved to a directory "replaced-TIME" in the data directory. The snapshot may come from
// Client.SaveSnapshot, from Config.SnapshotDir or from "etcdctl snapshot save"; verify it with IsSnapshot.
//
// The caller must ensure that the other members are not running, or else there will be two clusters.
func RestoreData(c Config, data []byte) error {
	if Running(c) {
		return ErrRunning
	}
	if err := writeFile(c.RestoreFile(), bytes.NewReader(data)); err != nil {
		return err
	}
	return submitStartRequest(c, Request{Action: ActionRestore}, Members{{Name: c.Name}})
}

// IsSnapshot reports whether data is an intact etcd snapshot, which ends with the SHA-256 of what precedes it.
func IsSnapshot(data []byte) bool {
	n := len(data) - sha256.Size
	if n <= 0 {
		return false
	}
	sum := sha256.Sum256(data[:n])
	return bytes.Equal(sum[:], data[n:])
}

// submitStartRequest records an operator's request, together with the members through which to reach the cluster.
func submitStartRequest(c Config, r Request, members Members) error {
	if Running(c) {
		return ErrRunning
	}
	if err := SaveMembers(c, members); err != nil {
		return err
	}
	if err := WriteRequest(c, r); err != nil {
		return err
	}
	return atomicfile.Remove(c.removedFile())
}

// WriteRequest records a request without any checks. It is for the server.
func WriteRequest(c Config, r Request) error { return writeJSON(c.requestFile(), r) }

// PendingRequest returns the request that has not been carried out yet. Its Action is empty if there is none.
func PendingRequest(c Config) (r Request, err error) {
	err = readJSON(c.requestFile(), &r)
	if !r.Expires.IsZero() && (time.Now().After(r.Expires) || r.BootID != bootID()) {
		return Request{}, err
	}
	return r, err
}

// ClearRequest removes the pending request.
func ClearRequest(c Config) error { return atomicfile.Remove(c.requestFile()) }
