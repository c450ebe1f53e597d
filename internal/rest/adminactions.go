package rest

import (
	"context"

	"github.com/pgregent/pgregent/ha/operation"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// AdminActions is the set of administrative actions on a node. All methods are safe for concurrent use. Long-running work
// is a task of the HA loop and continues if the caller stops waiting.
type AdminActions interface {
	ops.Restarter
	// CancelRestart cancels the scheduled restart and one that is being prepared, and reports whether there was either.
	CancelRestart() bool
	// StartRollingRestart stores a request for a rolling restart in the DCS, unless it is a dry run, and returns its
	// steps. The error is a *Refusal.
	StartRollingRestart(ctx context.Context, q api.RollingRestartRequest) (operation.RollingRestart, error)
	// CancelRollingRestart cancels the active rolling restart, or dismisses a failed one, and reports whether there was
	// either. The error is a *Refusal.
	CancelRollingRestart(ctx context.Context) (existed bool, err error)
	// Reinitialize moves the data directory aside and clones another member. It returns as soon as the request is
	// accepted. The error is a *Refusal if it was rejected.
	Reinitialize(r api.ReinitializeRequest) error
	// CancelReinitialize cancels a running or pending reinitialization and reports whether there was one. The member
	// then creates its replica in the usual way.
	CancelReinitialize() bool
	// CheckConfigSupported refuses a change of the dynamic configuration that enables a setting for which this node's
	// controller lacks the capability. The error wraps ops.ErrUnsupportedSetting.
	CheckConfigSupported(before, after map[string]any) error
}
