package protected

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/pg/pgsettings"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// Path is the endpoint at which an operator reads and edits the settings.
const Path = "/protected"

// View is a member's protected settings, without those of the backups.
type View struct {
	// Generation increases with every change of the protected settings, including those of the backups. It is 0 if there
	// are none.
	Generation uint64     `json:"generation"`
	Author     string     `json:"author,omitempty"`
	ChangedAt  time.Time  `json:"changed_at,omitzero"`
	PostgreSQL PostgreSQL `json:"postgresql"`
	// CertificateNames are the DNS names and IP addresses that were added to the members' certificates.
	CertificateNames []string `json:"certificate_names,omitempty"`
	// Local names the settings of the member's own file, and Derived those that follow from the backups. Both take
	// precedence. A name is pg_hba, pg_ident or that of a parameter.
	Local   []string `json:"local,omitempty"`
	Derived []string `json:"derived,omitempty"`
}

// Edit replaces the protected settings, except for those of the backups.
type Edit struct {
	// Generation is that of the settings from which PostgreSQL was made. The request is refused if any that it replaces have
	// changed since.
	Generation uint64     `json:"generation"`
	PostgreSQL PostgreSQL `json:"postgresql"`
	// CertificateNames are the DNS names and IP addresses to have in the members' certificates, in addition to their own.
	CertificateNames []string `json:"certificate_names,omitempty"`
	// Author is logged with the change, next to the authenticated caller.
	Author string `json:"author,omitempty"`
	// DryRun checks the request and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
}

// View returns the settings that are in effect on this member.
func (k *Keeper) View() View {
	local := pgsettings.Names(k.config.Local())
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.current
	return View{Generation: s.Generation, Author: s.Author, ChangedAt: s.ChangedAt, PostgreSQL: s.PostgreSQL(),
		CertificateNames: s.CertificateNames, Local: local, Derived: k.derivedNames}
}

// Edit checks and applies e. Its errors are those of Update.
func (k *Keeper) Edit(ctx context.Context, e Edit) error {
	_, err := k.Update(ctx, e.Author, func(s *Settings) error {
		if isCurrent := e.Generation <= s.Generation && s.Generation-e.Generation <= s.ChangesSinceEdit; !isCurrent {
			return &api.Refusal{Conflict: true, Text: fmt.Sprintf("the protected settings were changed concurrently: they have "+
				"generation %d, not %d; try again", s.Generation, e.Generation)}
		}
		next := *s
		next.HBA, next.Ident, next.Parameters = e.PostgreSQL.HBA, e.PostgreSQL.Ident, e.PostgreSQL.Parameters
		var err error
		if next.CertificateNames, err = canonicalCertificateNames(e.CertificateNames); err == nil {
			err = k.checkEdit(*s, next)
		}
		if err != nil {
			return &api.Refusal{Text: err.Error(), Err: errors.Join(api.ErrInvalid, err)}
		}
		if !e.DryRun {
			*s = next
		}
		return nil
	})
	return err
}

// editable returns the part of s that an Edit replaces.
func (s Settings) editable() Settings {
	return Settings{HBA: s.HBA, Ident: s.Ident, Parameters: s.Parameters, CertificateNames: s.CertificateNames}
}

func (k *Keeper) checkEdit(before, after Settings) error {
	if err := after.PostgreSQL().Validate(); err != nil {
		return err
	}
	changesNames := after.CertificateNames != nil && !slices.Equal(after.CertificateNames, before.CertificateNames)
	if changesNames && k.config.Certify == nil {
		return errNoIssuer
	}
	if after.HBA != nil && !slices.Equal(after.HBA, before.HBA) {
		return k.config.CheckHBA(after.HBA)
	}
	return nil
}
