package forecast

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

func TestAdviceAfterPgCtl(t *testing.T) {
	o := incident.Outage{Kind: incident.KindFailover, From: "a", To: "b", Reason: eventlog.ReasonShutDown}
	require.Contains(t, (&clusterView{}).outageAdvice(o), "`pgregent restart`")
}
