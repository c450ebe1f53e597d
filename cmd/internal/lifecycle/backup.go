package lifecycle

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/internal/atomicfile"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/pki"
	"github.com/pgregent/pgregent/internal/versioned"
)

// backupFormat is the format of a backup file: a Backup as JSON, compressed with gzip.
var backupFormat = versioned.Format{Name: "the backup", Version: 1}

// Backup holds what a cluster needs besides PostgreSQL's data and the configuration files.
type Backup struct {
	Cluster string    `json:"cluster"`
	TakenAt time.Time `json:"taken_at"`
	// Snapshot is an etcd snapshot. It is empty if the DCS is external.
	Snapshot []byte `json:"etcd_snapshot,omitempty"`
	// Secrets is nil if the member has no pki section.
	Secrets *pki.Secrets `json:"secrets,omitempty"`
}

// TakeBackup reads the embedded DCS, which needs a quorum, and the secrets of the member that c describes.
func TakeBackup(ctx context.Context, c *config.Config) (Backup, error) {
	b := Backup{Cluster: c.Scope, TakenAt: time.Now()}
	switch {
	case c.IsWitness():
		return b, errors.New("a witness does not have the CA's key; take the backup on a member with PostgreSQL")
	case c.Embedded == nil && c.PKI.Dir == "":
		return b, errors.New("the member has neither an embedded_etcd nor a pki section; back up an external DCS with its own tools")
	}
	if c.PKI.Dir != "" {
		secrets, err := pki.Dir(c.PKI.Dir).LoadSecrets()
		if err != nil {
			return b, err
		}
		b.Secrets = &secrets
	}
	if c.Embedded == nil {
		return b, nil
	}
	client, err := embedded.Dial(ctx, *c.Embedded)
	if err != nil {
		return b, err
	}
	defer func() { _ = client.Close() }()
	snapshot, err := client.Snapshot(ctx)
	if err == nil {
		defer func() { _ = snapshot.Close() }()
		b.Snapshot, err = io.ReadAll(snapshot)
	}
	if err != nil {
		return b, fmt.Errorf("take a snapshot of the embedded etcd: %w", err)
	}
	return b, nil
}

// Write saves the backup atomically, in a file that only its owner can read.
func (b Backup) Write(file string) error {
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

// ReadBackup reads and verifies a file from Backup.Write. It also accepts a bare etcd snapshot, such as a periodic one;
// only Snapshot is set then.
func ReadBackup(file string) (b Backup, err error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return b, err
	}
	if embedded.IsSnapshot(data) {
		return Backup{Snapshot: data}, nil
	}
	r, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		data, err = io.ReadAll(r) // verifies the checksum
	}
	if err == nil {
		err = backupFormat.Unmarshal(data, &b)
	}
	switch {
	case errors.Is(err, versioned.ErrUnsupported):
		return b, fmt.Errorf("%s: %w", file, err)
	case err != nil:
		return b, fmt.Errorf("%s is damaged, or is neither a file from pgregent dcs backup nor an etcd snapshot: %w", file, err)
	}
	return b, nil
}

// CheckRestore returns the reason why the backup cannot be restored on the member that c describes, or nil.
func (b Backup) CheckRestore(c *config.Config) error {
	switch {
	case b.Cluster != "" && b.Cluster != c.Scope:
		return fmt.Errorf("the backup is of cluster %s, but this member belongs to %s", b.Cluster, c.Scope)
	case c.IsWitness():
		return errors.New("this member is a witness; restore the backup on a member with PostgreSQL")
	case b.Secrets == nil || c.PKI.Dir == "":
		return nil
	}
	ca, err := os.ReadFile(pki.Dir(c.PKI.Dir).CACert())
	if err == nil && string(ca) != b.Secrets.CACert {
		return fmt.Errorf("the backup has another CA than %s; it is of another cluster with the same name, or older "+
			"than a replacement of the CA", c.PKI.Dir)
	}
	return nil
}

// RestoreSecrets writes the CA and the passwords if any of them is missing, and issues a certificate if the member has
// none. It reports whether it wrote anything. A complete set is kept, because its passwords may be newer.
func (b Backup) RestoreSecrets(c *config.Config) (restored bool, err error) {
	if b.Secrets == nil || c.PKI.Dir == "" {
		return false, nil
	}
	dir := pki.Dir(c.PKI.Dir)
	err = AsOwner(c.PKI.Dir, func() error {
		_, err := dir.LoadSecrets()
		if errors.Is(err, fs.ErrNotExist) {
			restored = true
			err = dir.SaveSecrets(*b.Secrets)
		}
		if err != nil {
			return err
		}
		_, certErr := dir.LoadCertificate()
		if _, keyErr := os.Stat(dir.Key()); certErr == nil && keyErr == nil {
			return nil
		}
		restored = true
		if err := reissue(c, configuredHosts(c)); err != nil {
			return err
		}
		return dir.Bind(c.Name, c.PostgreSQL.DataDir)
	})
	return restored, err
}

// RestoreDCS makes the member's next start create a DCS from the snapshot, with the member as its only voter.
func (b Backup) RestoreDCS(e embedded.Config) error {
	return AsOwner(e.DataDir, func() error { return embedded.RestoreData(e, b.Snapshot) })
}
