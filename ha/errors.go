package ha

import (
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/agent/peers"
)

// Errors of administrative operations. Test for them with errors.Is; the message of the returned error gives the
// reason.
var (
	// ErrInvalid means that the arguments are invalid. Nothing was changed.
	ErrInvalid = admin.ErrInvalid
	// ErrRejected means that the state of the cluster does not allow the operation, for example because no member can
	// be promoted. Nothing was changed.
	ErrRejected = admin.ErrRejected
	// ErrUnavailable means that the DCS could not be read or written. Nothing was changed. The DCS's error is wrapped
	// too.
	ErrUnavailable = admin.ErrUnavailable
	// ErrFailed means that the operation was accepted but did not succeed.
	ErrFailed = admin.ErrFailed
	// ErrOutcomeUnknown means that the operation may have taken effect or may still be in progress, for example
	// because the context was canceled while waiting for it.
	ErrOutcomeUnknown = admin.ErrOutcomeUnknown
)

// ErrNameTaken is wrapped by the error of [Node.Run] and [Node.CheckNameAvailable] if a running member has the same name.
var ErrNameTaken = peers.ErrNameTaken
