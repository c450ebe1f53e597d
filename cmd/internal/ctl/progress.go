package ctl

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
)

// printProgress prints the progress of members that are being initialized or cloned. It queries the members, because
// progress is not stored in the DCS.
func (s *session) printProgress(ctx context.Context) {
	for _, m := range s.state.Members {
		if m.Pgregent == "" || !slices.Contains([]string{cluster.StateCreatingReplica, cluster.StateInitializing}, m.State) {
			continue
		}
		_, text, err := s.request(ctx, m, http.MethodGet, "/patroni", nil, memberTimeout)
		var body struct {
			Pgregent struct {
				Progress *postgres.Progress `json:"task_progress"`
			} `json:"pgregent"`
		}
		if err == nil && json.Unmarshal([]byte(text), &body) == nil && body.Pgregent.Progress != nil {
			fmt.Fprintf(s.app.Out, " Progress on %s: %s\n", m.Name, progressText(*body.Pgregent.Progress))
		}
	}
}

func progressText(p postgres.Progress) string {
	text := p.Method
	if p.TotalBytes > 0 {
		text += fmt.Sprintf(", %d of %d MB (%d%%)", p.DoneBytes>>20, p.TotalBytes>>20, 100*p.DoneBytes/p.TotalBytes)
	}
	if p.Failed != "" {
		text += ", because " + p.Failed
	}
	return text
}
