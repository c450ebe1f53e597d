package agent

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/policy"
)

func TestEveryReasonHasALogMessage(t *testing.T) {
	for _, e := range policy.ReasonExplanations() {
		require.NotEmpty(t, decisionMessages[e.Reason], e.Reason)
	}
}
