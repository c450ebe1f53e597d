//go:build linux

package embeddeddcs

import (
	"context"
	"fmt"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/sys/fileowner"
)

// PlanBindToMachine returns the plan of [Member.BindToMachine]. It has only a warning.
func (m *Member) PlanBindToMachine(ctx context.Context) (admin.Plan, error) {
	if m.file.PKI.Dir == "" {
		return admin.Plan{}, ErrNoPKI
	}
	if err := m.checkStopped(ctx); err != nil {
		return admin.Plan{}, err
	}
	return admin.Plan{
		Warnings: []string{fmt.Sprintf("If %s also runs elsewhere, or has run since these files were copied, there can be "+
			"two primaries and commits can be lost.", m.Name())},
	}, nil
}

// BindToMachine binds the stopped member's credential to this machine and to the configured data directory. A member
// refuses to start anywhere else, because a copy would vote and acknowledge commits under its name.
//
// The caller must make sure that the files are the member's latest, and that the original never starts again.
func (m *Member) BindToMachine(ctx context.Context) error {
	if _, err := m.PlanBindToMachine(ctx); err != nil {
		return err
	}
	err := fileowner.RunAsOwner(m.file.PKI.Dir, func() error { return m.pkiDir().BindToMachine(m.Name(), m.file.DataDir) })
	return withErrorClass(admin.ErrFailed, err)
}
