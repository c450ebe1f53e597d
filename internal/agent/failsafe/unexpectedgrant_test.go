package failsafe

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/agent/sched"
)

// stoppedClock is a host whose time does not advance.
type stoppedClock struct{ sched.Host }

func (stoppedClock) Now() time.Duration { return time.Minute }

// A new leader can request a grant before a slow member has read its acquisition.
func TestGrantIsJudgedOnlyAfterTheNextRead(t *testing.T) {
	f := &Mode{Env: component.Env{Host: stoppedClock{}}, store: &dcsstate.Store{}}
	f.store.Leader.Name = "a"
	f.store.ReadSentAt = f.Host.Now() - time.Second
	b := grantee{name: "b", nonce: "n"}

	require.False(t, f.isGranteeUnknown(b))
	f.store.ReadSentAt = f.Host.Now()
	require.True(t, f.isGranteeUnknown(b))
}
