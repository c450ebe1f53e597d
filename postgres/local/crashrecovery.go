package local

import (
	"context"
	"errors"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/wal"
)

// crashRecoveryPosition returns the value for Status.Recovering. The server accepts no connections during crash
// recovery, so it comes from the title of the startup process.
func (s *Server) crashRecoveryPosition(ctx context.Context, st postgres.Status) wal.LSN {
	if !errors.Is(st.Err, postgres.ErrStarting) || st.Control.State != postgres.ControlInCrashRecovery {
		return 0
	}
	position, _ := fsutil.RunOrAbandon(ctx, func() wal.LSN {
		for _, child := range pgproc.Children(st.Control.PostmasterPIDNow) {
			if _, segment, ok := strings.Cut(child.Title, ": startup recovering "); ok {
				_, start, _ := wal.ParseSegmentName(segment, st.Control.WALSegmentSize)
				return start
			}
		}
		return 0
	})
	return position
}
