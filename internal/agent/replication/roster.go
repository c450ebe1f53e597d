package replication

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/pg/slotname"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// maxAbsentMembers limits the roster where members get a new name at every start. The key is written with a renewal, which
// the DCS must not reject for its size.
const maxAbsentMembers = 100

// RosterKeyOps returns the leader's write of the roster, or nil if the key is up to date. It depends only on the content of
// the DCS, so a new leader continues where the previous one stopped.
func (s *Slots) RosterKeyOps() []dcs.Op {
	if !s.Store.Initialize.Valid() {
		return nil
	}
	published := cluster.ReadRoster(s.Store.Snapshot)
	roster := cluster.Roster{}
	for _, name := range slices.Sorted(maps.Keys(published)) {
		slot := slotname.ForMember(name)
		if s.Store.HasSlotOwner(slot) || slot == s.slotRequestedForRemoval() || len(roster) == maxAbsentMembers {
			continue
		}
		entry := published[name]
		if entry.DownSince.IsZero() {
			entry.DownSince = s.Host.Date().UTC().Truncate(time.Second)
		}
		roster[name] = entry
	}
	roster[s.Self.Name] = cluster.RosterEntry{} // The same transaction may write this member's key.
	for _, m := range s.Store.Members {
		roster[m.Name] = cluster.RosterEntry{}
	}
	value, err := json.Marshal(roster)
	if err != nil || maps.Equal(roster, published) {
		return nil
	}
	return []dcs.Op{dcs.Put(cluster.KeyRoster, value)}
}
