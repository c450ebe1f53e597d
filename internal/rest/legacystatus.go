package rest

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/pgregent/pgregent/internal/lease"
)

// pgregentJSON is the `pgregent` object of GET /patroni. Members poll it during elections, so it carries the election
// inputs under their former names too, which are the only ones that older builds read and write.
//
// Safety: an older member that missed one of these fields could, for example, count a standby that is still replaying
// toward a quorum. Remove them only when rolling upgrades from those builds are no longer supported.
type pgregentJSON struct {
	PgregentStatus

	LegacyIneligible        string      `json:"unfit,omitempty"`
	LegacyLastResort        bool        `json:"yields,omitempty"`
	LegacyDCSAge            float64     `json:"store_age"`
	LegacyReplayingLocalWAL bool        `json:"reading_wal,omitempty"`
	LegacyDisconnectedFrom  lease.Stamp `json:"barred,omitzero"`
	LegacyLeaderUnreachable bool        `json:"misses_leader,omitempty"`
}

func newPgregentJSON(s *PgregentStatus) *pgregentJSON {
	if s == nil {
		return nil
	}
	return &pgregentJSON{
		PgregentStatus:          *s,
		LegacyIneligible:        s.Ineligible,
		LegacyLastResort:        s.LastResort,
		LegacyDCSAge:            s.DCSAge,
		LegacyReplayingLocalWAL: s.ReplayingLocalWAL,
		LegacyDisconnectedFrom:  s.DisconnectedFrom,
		LegacyLeaderUnreachable: s.LeaderUnreachable,
	}
}

// status returns the status, whichever names the member used. It returns nil if j is nil.
func (j *pgregentJSON) status() *PgregentStatus {
	if j == nil {
		return nil
	}
	s := j.PgregentStatus
	s.Ineligible = cmp.Or(s.Ineligible, j.LegacyIneligible)
	s.LastResort = s.LastResort || j.LegacyLastResort
	s.DCSAge = cmp.Or(s.DCSAge, j.LegacyDCSAge)
	s.ReplayingLocalWAL = s.ReplayingLocalWAL || j.LegacyReplayingLocalWAL
	s.DisconnectedFrom = cmp.Or(s.DisconnectedFrom, j.LegacyDisconnectedFrom)
	s.LeaderUnreachable = s.LeaderUnreachable || j.LegacyLeaderUnreachable
	return &s
}

// readLegacyDiagnostics fills in the fields that older builds report under other names and that no election uses.
func readLegacyDiagnostics(body []byte, s *PgregentStatus) {
	var b struct {
		Pgregent struct {
			LeaderHeard time.Time `json:"leader_heard"`
			Fence       struct {
				Rungs []string `json:"rungs"`
			} `json:"fence"`
			Failsafe struct {
				Promises   int    `json:"promises"`
				PromisedTo string `json:"promised_to"`
			} `json:"failsafe"`
		} `json:"pgregent"`
	}
	if json.Unmarshal(body, &b) != nil {
		return
	}
	old := b.Pgregent
	s.Fence.Mechanisms = old.Fence.Rungs
	s.LeaderLastSeen = cmp.Or(s.LeaderLastSeen, old.LeaderHeard)
	if f := s.Failsafe; f != nil {
		f.Grants = cmp.Or(f.Grants, old.Failsafe.Promises)
		f.GrantedTo = cmp.Or(f.GrantedTo, old.Failsafe.PromisedTo)
	}
}
