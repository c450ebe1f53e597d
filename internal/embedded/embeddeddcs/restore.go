//go:build linux

package embeddeddcs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/sys/fileowner"
)

// RestoreResult tells which parts of a backup were restored.
type RestoreResult struct {
	// Secrets reports whether the CA, the passwords or the member's certificate were written.
	Secrets bool
	// DCS reports whether the member creates a new DCS from the backup when it starts.
	DCS bool
}

// PlanRestore returns the plan of [Member.Restore]. It has no steps, and a warning if the restore would create a new DCS.
func (m *Member) PlanRestore(ctx context.Context, b *Backup) (admin.Plan, error) {
	parts, err := m.partsToRestore(ctx, b)
	if err != nil {
		return admin.Plan{}, err
	}
	var plan admin.Plan
	if parts.DCS {
		plan.Warnings = []string{fmt.Sprintf("This creates a new DCS on %s. If another member runs on the old one, there "+
			"can be two primaries.", m.Name())}
	}
	return plan, nil
}

// Restore restores a backup on the stopped member, which must be a data member. It writes the CA and the passwords only
// if one of them is missing, because a complete set may be newer. If the member and the backup have an embedded DCS, the
// member becomes the only voter of a new one when it starts.
//
// The caller must make sure that all other members are stopped, and stay so until each has run [Member.Rejoin].
// Otherwise there can be two primaries. Restore detects only those that this machine knows and can reach.
func (m *Member) Restore(ctx context.Context, b *Backup, progress admin.ProgressFunc) (RestoreResult, error) {
	parts, err := m.partsToRestore(ctx, b)
	if err != nil {
		return RestoreResult{}, err
	}
	if parts.Secrets {
		if err := fileowner.RunAsOwner(m.file.PKI.Dir, func() error { return m.restoreSecrets(*b.Secrets) }); err != nil {
			return RestoreResult{}, withErrorClass(admin.ErrFailed, err)
		}
		m.reportProgress(progress, "Restored the CA, the passwords and the member's certificate in %s", m.file.PKI.Dir)
	}
	if parts.DCS {
		err := fileowner.RunAsOwner(m.etcd.DataDir, func() error { return embedded.PrepareRestore(*m.etcd, b.Snapshot) })
		if err != nil {
			return RestoreResult{Secrets: parts.Secrets}, withErrorClass(admin.ErrFailed, err)
		}
	}
	return parts, nil
}

// partsToRestore checks that the backup can be restored now, and returns the parts that the member needs.
func (m *Member) partsToRestore(ctx context.Context, b *Backup) (parts RestoreResult, err error) {
	if err := errors.Join(withErrorClass(admin.ErrRejected, m.checkBackup(b)), m.checkStopped(ctx)); err != nil {
		return parts, err
	}
	parts.DCS = m.etcd != nil && len(b.Snapshot) > 0
	if parts.DCS {
		others, _ := embedded.KnownMembers(*m.etcd) // The list may be lost along with the data.
		if err := ops.CheckEtcdNotListening(ctx, ops.SystemHost{}, toOpsMembers(others)); err != nil {
			return parts, err
		}
	}
	if b.Secrets != nil && m.file.PKI.Dir != "" {
		_, err := m.pkiDir().LoadSecrets()
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return parts, withErrorClass(admin.ErrRejected, err)
		}
		parts.Secrets = err != nil || !m.hasCertificate()
	}
	if !parts.Secrets && !parts.DCS {
		return parts, newError(admin.ErrRejected, "nothing to restore: no secret is missing, and the member or the backup "+
			"has no embedded DCS")
	}
	return parts, nil
}

// checkBackup returns an error if the backup does not fit the member.
func (m *Member) checkBackup(b *Backup) error {
	switch {
	case b.Cluster != "" && b.Cluster != m.Cluster():
		return fmt.Errorf("the backup is of cluster %s, but this member belongs to %s", b.Cluster, m.Cluster())
	case m.file.IsWitness():
		return errors.New("this member is a witness; restore the backup on a member with PostgreSQL")
	case b.Secrets == nil || m.file.PKI.Dir == "":
		return nil
	}
	ca, err := os.ReadFile(m.pkiDir().CACertPath())
	if err == nil && string(ca) != b.Secrets.CACert {
		return fmt.Errorf("the backup has another CA than %s; it is of another cluster with the same name, or older "+
			"than a replacement of the CA", m.file.PKI.Dir)
	}
	return nil
}

// restoreSecrets writes the CA and the passwords if any of them is missing, and issues a certificate if the member has
// none.
func (m *Member) restoreSecrets(secrets pki.Secrets) error {
	dir := m.pkiDir()
	_, err := dir.LoadSecrets()
	if errors.Is(err, fs.ErrNotExist) {
		err = dir.SaveSecrets(secrets)
	}
	if err != nil || m.hasCertificate() {
		return err
	}
	if err := m.reissueCertificate(m.configuredHosts()); err != nil {
		return err
	}
	return dir.BindToMachine(m.Name(), m.file.DataDir)
}

// hasCertificate reports whether the member has its certificate and its key.
func (m *Member) hasCertificate() bool {
	_, certErr := m.pkiDir().LoadCertificate()
	_, keyErr := os.Stat(m.pkiDir().KeyPath())
	return certErr == nil && keyErr == nil
}
