package local

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// Verify reads the relation files of the running server and compares them with those of its peers, to which it connects
// as the rewind user. Observe reports damage as problemcode.DataDamaged, also after a restart, until Clone replaces the data or
// a complete verification finds none.
//
// Verify is safe for concurrent use; verifications run one at a time. Pass it as rest.Options.Verify to make it available
// to `pgregent check --deep`.
func (s *Server) Verify(ctx context.Context, options postgres.VerifyOptions) postgres.Verification {
	return s.verifier.Verify(ctx, options)
}

// VerifiedAt returns when Verify last reached a verdict on the present data, or the zero time.
func (s *Server) VerifiedAt() time.Time { return s.verifier.VerifiedAt() }
