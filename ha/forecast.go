package ha

import (
	"context"

	"github.com/pgregent/pgregent/ha/health"
)

// WhatIf predicts what would happen if the hosts of the given members failed now. [health.LostDCS] adds a DCS outage. It
// changes nothing. It reads the DCS and polls the members, which takes less than a second if the DCS responds. A program
// that is not a member uses package admin instead.
func (n *Node) WhatIf(ctx context.Context, lost ...string) (health.Forecast, error) {
	return n.agent.WhatIf(ctx, lost...)
}
