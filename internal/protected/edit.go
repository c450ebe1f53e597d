package protected

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/pgsettings"
)

// Path is the endpoint at which an operator reads and edits the settings.
const Path = "/protected"

// View is a member's protected settings for PostgreSQL.
type View struct {
	// Generation increases with every change of the protected settings, including those of the backups. It is 0 if there
	// are none.
	Generation uint64     `json:"generation"`
	Author     string     `json:"author,omitempty"`
	ChangedAt  time.Time  `json:"changed_at,omitzero"`
	PostgreSQL PostgreSQL `json:"postgresql"`
	// Local names the settings of the member's own file, and Derived those that follow from the backups. Both take
	// precedence. A name is pg_hba, pg_ident or that of a parameter.
	Local   []string `json:"local,omitempty"`
	Derived []string `json:"derived,omitempty"`
}

// Edit replaces the protected settings for PostgreSQL.
type Edit struct {
	// Generation is that of the settings from which PostgreSQL was made. The request is refused if they have changed.
	Generation uint64     `json:"generation"`
	PostgreSQL PostgreSQL `json:"postgresql"`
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
	return View{Generation: s.Generation, Author: s.Author, ChangedAt: s.ChangedAt, PostgreSQL: s.PostgreSQL(), Local: local,
		Derived: k.derivedNames}
}

// Edit checks and applies e. Its errors are those of Update.
func (k *Keeper) Edit(ctx context.Context, e Edit) error {
	_, err := k.Update(ctx, e.Author, func(s *Settings) error {
		if s.Generation != e.Generation {
			return &api.Refusal{Conflict: true, Text: fmt.Sprintf("the protected settings were changed concurrently: they have "+
				"generation %d, not %d; try again", s.Generation, e.Generation)}
		}
		next := e.PostgreSQL
		err := next.Validate()
		if err == nil && next.HBA != nil && !slices.Equal(next.HBA, s.HBA) {
			err = k.config.CheckHBA(next.HBA)
		}
		if err != nil {
			return &api.Refusal{Text: err.Error(), Err: errors.Join(api.ErrInvalid, err)}
		}
		if !e.DryRun {
			s.HBA, s.Ident, s.Parameters = next.HBA, next.Ident, next.Parameters
		}
		return nil
	})
	return err
}
