package simcluster

import (
	"encoding/json"

	"github.com/pgregent/pgregent/internal/agent/failsafe"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/core/syncrep"
)

// cannotAcknowledge reports whether the server's commits wait for standbys, and so many of those will not stream from
// it that no commit can be acknowledged, either while the record has this stamp or under a new leader (rule R15).
func (n *Node) cannotAcknowledge(stamp lease.Stamp) bool {
	waitFor := []syncStandbyNames{n.disk.syncStandbyNames}
	if n.syncNamesBeforeRollback != nil && !n.pg.launchedAsPrimary {
		// The agent sets the names again before it starts or promotes a primary; isLeaseRevoked checks the result.
		waitFor = []syncStandbyNames{*n.syncNamesBeforeRollback}
	} else if n.pg.state == pgRunning {
		waitFor = append(waitFor, n.pg.syncStandbyNames)
	}
	for _, names := range waitFor {
		left := 0
		for _, name := range names.acks.Members {
			if name == syncrep.StrictPlaceholder {
				continue // No standby has this name.
			}
			streaming, disconnected := 0, false
			for _, m := range n.w.nodes {
				if m.name == name && m.pg.streaming && m.pg.streamSource == n {
					streaming++
				}
				disconnected = disconnected || m.name == name && m.mustNotStream(stamp)
			}
			if left += streaming; streaming == 0 && !disconnected {
				left++
			}
		}
		if left >= names.acks.Count {
			return false
		}
	}
	return true
}

// mustNotStream reports whether the node's persisted state forbids streaming from the holder of the record with this
// stamp.
func (n *Node) mustNotStream(stamp lease.Stamp) bool {
	var inDataDir lease.Stamp
	if json.Unmarshal(n.stateFiles[failsafe.DisconnectFileName], &inDataDir) == nil && inDataDir == stamp {
		return true
	}
	var f struct{ State lease.VoterState }
	return json.Unmarshal(n.stateFiles["voter.json"], &f) == nil && f.State.Disconnected == stamp
}

// isLeaseRevoked reports whether the lease of the server's epoch was acquired early because the server could not acknowledge
// commits, and it still cannot.
func (n *Node) isLeaseRevoked() bool {
	have := 0
	for _, m := range n.w.nodes {
		if m.pg.streaming && m.pg.streamSource == n && n.pg.acks.Members.Has(m.name) {
			have++
		}
	}
	return n.w.oracle.revoked[acquisition{n, n.pg.epoch}] && have < n.pg.acks.Count
}
