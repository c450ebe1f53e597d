//go:build linux

package embeddeddcs

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// backupFormat is the format of a backup file: a Backup as JSON, compressed with gzip.
var backupFormat = versioned.Format{Name: "the backup", Version: 1}

// snapshotTimeout limits the transfer of a snapshot.
const snapshotTimeout = time.Minute

// Backup holds what a cluster needs besides PostgreSQL's data and the configuration files: the embedded DCS, the CA and the
// passwords. Whoever has it controls the cluster.
type Backup struct {
	Cluster string    `json:"cluster"` // empty for a bare etcd snapshot
	TakenAt time.Time `json:"taken_at"`
	// Snapshot is an etcd snapshot. It is empty if the DCS is external.
	Snapshot []byte `json:"etcd_snapshot,omitempty"`
	// Secrets is nil if the member has no pki section.
	Secrets *pki.Secrets `json:"secrets,omitempty"`
}

// Backup reads the embedded DCS, which needs a quorum, and the member's secrets. With an external DCS, it reads only the
// secrets. The member must be a data member.
func (m *Member) Backup(ctx context.Context) (*Backup, error) {
	switch {
	case m.file.IsWitness():
		return nil, newError(admin.ErrRejected, "a witness does not have the CA's key; take the backup on a member with PostgreSQL")
	case m.etcd == nil && m.file.PKI.Dir == "":
		return nil, newError(ErrExternalDCS, "the member has neither an embedded_etcd nor a pki section; back up an external "+
			"DCS with its own tools")
	}
	b := Backup{Cluster: m.Cluster(), TakenAt: time.Now()}
	if m.file.PKI.Dir != "" {
		secrets, err := m.pkiDir().LoadSecrets()
		if err != nil {
			return nil, withErrorClass(admin.ErrRejected, err)
		}
		b.Secrets = &secrets
	}
	if m.etcd != nil {
		var err error
		if b.Snapshot, err = takeSnapshot(ctx, *m.etcd); err != nil {
			return nil, withErrorClass(admin.ErrUnavailable, err)
		}
	}
	return &b, nil
}

func takeSnapshot(ctx context.Context, e embedded.Config) (data []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	client, err := embedded.Dial(ctx, e)
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	snapshot, err := client.Snapshot(ctx)
	if err == nil {
		defer func() { _ = snapshot.Close() }()
		data, err = io.ReadAll(snapshot)
	}
	if err != nil {
		return nil, fmt.Errorf("take a snapshot of the embedded etcd: %w", err)
	}
	return data, nil
}

// Write saves the backup atomically, in a file that only its owner can read.
func (b *Backup) Write(file string) error {
	text, err := backupFormat.Marshal(b)
	if err != nil {
		return err
	}
	var buffer bytes.Buffer
	w := gzip.NewWriter(&buffer)
	_, err = w.Write(text)
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}
	return atomicfile.Write(file, buffer.Bytes(), 0o600)
}

// ReadBackup reads and verifies a file from [Backup.Write]. It also accepts a bare etcd snapshot, such as one of those that
// the members save periodically. The error wraps [admin.ErrInvalid].
func ReadBackup(file string) (*Backup, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, withErrorClass(admin.ErrInvalid, err)
	}
	if embedded.IsSnapshot(data) {
		return &Backup{Snapshot: data}, nil
	}
	r, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		data, err = io.ReadAll(r) // verifies the checksum
	}
	var b Backup
	if err == nil {
		err = backupFormat.Unmarshal(data, &b)
	}
	switch {
	case errors.Is(err, versioned.ErrUnsupported):
		return nil, newError(admin.ErrInvalid, "read the backup %s: %w", file, err)
	case err != nil:
		return nil, newError(admin.ErrInvalid, "%s is damaged, or is neither a file from pgregent dcs backup nor an etcd snapshot: %w", file, err)
	}
	return &b, nil
}
