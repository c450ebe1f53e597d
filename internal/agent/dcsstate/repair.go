package dcsstate

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
)

// A restore of the DCS from a backup reverts the configuration, the synchronous standbys and pending requests along
// with the lease record. A member that has read newer content writes that content back before it uses anything that it
// has read (rule R16).

// keysToRepair are the permanent keys that decide durability and elections.
var keysToRepair = []string{
	cluster.KeyConfig, cluster.KeySync, cluster.KeyHistory, cluster.KeyFailsafe, cluster.KeyStatus, cluster.KeyFailover,
}

// restoreMarker is the value of cluster.KeyRestored. It says how recent the content is that was last written back, so
// that a member with older knowledge does not overwrite it.
type restoreMarker struct {
	Stamp            lease.Stamp `json:"stamp"`
	FirstRepairStamp lease.Stamp `json:"first"` // the Stamp of the first repair after the restore; identifies the restore
	RepairedBy       string      `json:"by"`
	ConfigChecksum   string      `json:"config_sum"` // identifies the configuration that was written
}

// parseRestoreMarker returns the zero marker for a key that is absent or unreadable.
func parseRestoreMarker(text string) restoreMarker {
	var marker restoreMarker
	if text == "" || json.Unmarshal([]byte(text), &marker) != nil {
		return restoreMarker{}
	}
	return marker
}

// RepairedStamp returns the stamp of the content that was last written back after a restore, or zero if none was.
func RepairedStamp(snap dcs.Snapshot) lease.Stamp {
	return parseRestoreMarker(keyValue(snap, cluster.KeyRestored)).Stamp
}

// forkEpochLead is more than the number of leader changes that an abandoned majority can plausibly make.
const forkEpochLead = 10000

// SupersedeOp returns the operation that declares snap newer than anything that members of an abandoned majority know
// or will know. They would otherwise mistake it for a restored DCS and write their own keys back. The holder of the
// lease keeps it, and raises the rank of its record (rule R4d).
func SupersedeOp(snap dcs.Snapshot, by string) dcs.Op {
	record, _ := lease.ParseRecord([]byte(keyValue(snap, lease.KeyLease))) // zero if there is none
	stamp := lease.Stamp{Epoch: max(record.Stamp().Epoch, RepairedStamp(snap).Epoch) + forkEpochLead}
	marker, _ := json.Marshal(restoreMarker{Stamp: stamp, FirstRepairStamp: stamp, RepairedBy: by}) // cannot fail
	return dcs.Put(cluster.KeyRestored, marker)
}

// HasNewerRepair reports whether snap shows a repair after a restore that the known state does not include.
func (t *Tracker) HasNewerRepair(snap dcs.Snapshot) bool {
	return keyValue(snap, cluster.KeyRestored) != t.Keys[cluster.KeyRestored]
}

func configChecksum(config string) string {
	sum := sha256.Sum256([]byte(config))
	return fmt.Sprintf("%x", sum[:8])
}

// keyValue returns the value of a key, or "" if it is absent.
func keyValue(snap dcs.Snapshot, key string) string {
	item, _ := snap.Item(key)
	return string(item.Value)
}

// repairPlan says how to repair the DCS.
type repairPlan struct {
	keysToRestore    []string    // to be written back where they differ
	firstRepairStamp lease.Stamp // see restoreMarker.FirstRepairStamp
}

// planRepair compares snap with the known state. It returns nil if the DCS is up to date.
func (t *Tracker) planRepair(snap dcs.Snapshot) *repairPlan {
	// A standby cluster has the system identifier of its remote cluster, and usually a lower epoch. Writing the remote
	// cluster's configuration into it would promote it.
	if t.isFromAnotherScope() || !t.MatchesSystemID(keyValue(snap, cluster.KeyInitialize)) {
		return nil
	}
	item, _ := snap.Item(lease.KeyLease)
	record, err := lease.ParseRecord(item.Value)
	if err != nil {
		return nil // Nothing dates the other keys.
	}
	marker := parseRestoreMarker(keyValue(snap, cluster.KeyRestored))
	knownMarker := parseRestoreMarker(t.Keys[cluster.KeyRestored])

	// The holder changes the sync key between two renewals, so at an equal stamp its knowledge wins.
	winsTie := t.LeaseHolder == t.self.Name && marker != knownMarker && marker.RepairedBy != t.self.Name
	order := t.Stamp.Compare(marker.Stamp)
	if order < 0 || order == 0 && !winsTie {
		return nil
	}

	missedRepair := marker.FirstRepairStamp.Compare(knownMarker.FirstRepairStamp) > 0
	leaderSinceRepair := record.Stamp().Compare(marker.Stamp) > 0
	switch {
	case missedRepair && leaderSinceRepair:
		// A member with older knowledge has repaired the DCS, and a leader has maintained the keys since. Only the
		// configuration is still outdated, unless it has been edited since.
		plan := &repairPlan{firstRepairStamp: marker.FirstRepairStamp}
		if marker.ConfigChecksum == configChecksum(keyValue(snap, cluster.KeyConfig)) {
			plan.keysToRestore = []string{cluster.KeyConfig}
		}
		return plan
	case record.Stamp().Compare(t.Stamp) >= 0:
		return nil
	case missedRepair:
		return &repairPlan{keysToRestore: keysToRepair, firstRepairStamp: marker.FirstRepairStamp}
	}
	return &repairPlan{keysToRestore: keysToRepair, firstRepairStamp: t.Stamp}
}

// repairTxn returns the transaction that carries out plan, provided that the DCS still holds snap.
func (t *Tracker) repairTxn(snap dcs.Snapshot, plan *repairPlan) (dcs.Txn, error) {
	marker, err := json.Marshal(restoreMarker{
		Stamp:            t.Stamp,
		FirstRepairStamp: plan.firstRepairStamp,
		RepairedBy:       t.self.Name,
		ConfigChecksum:   configChecksum(t.Keys[cluster.KeyConfig]),
	})
	if err != nil {
		return dcs.Txn{}, err
	}
	unchanged := func(key string) dcs.Cond {
		item, _ := snap.Item(key)
		return dcs.Cond{Key: key, Version: item.Version}
	}
	txn := dcs.Txn{
		If:   []dcs.Cond{unchanged(lease.KeyLease), unchanged(cluster.KeyRestored)},
		Then: []dcs.Op{dcs.Put(cluster.KeyRestored, marker)},
	}
	if keyValue(snap, cluster.KeyRemoveMember) != "" { // The member may have rejoined since the backup.
		txn.Then = append(txn.Then, dcs.Delete(cluster.KeyRemoveMember))
	}
	if u := Decode(snap).Upgrade; u.Cancelable() { // It may have been canceled since the backup.
		txn.If = append(txn.If, unchanged(cluster.KeyUpgrade))
		txn.Then = append(txn.Then, dcs.Put(cluster.KeyUpgrade, cluster.EncodeUpgrade(u.Fail("the DCS was restored from a backup"))))
	}
	if Decode(snap).RollingRestart.Active() { // It may have been completed or canceled since the backup.
		txn.Then = append(txn.Then, dcs.Delete(cluster.KeyRollingRestart))
	}
	for _, key := range plan.keysToRestore {
		var op dcs.Op
		switch known := t.Keys[key]; {
		case known == keyValue(snap, key):
			continue
		case key == cluster.KeyFailover:
			// A request is never written back: it may have been carried out or withdrawn since it was read.
			if !Decode(snap).Failover.Requested() {
				continue
			}
			op = dcs.Put(key, cluster.EncodeFailover(cluster.Failover{
				Refused: "the DCS was restored from a backup; repeat the request if it is still needed",
			}))
		case known != "":
			op = dcs.Put(key, []byte(known))
		case key == cluster.KeyConfig:
			continue // This member has never read a usable configuration.
		default:
			op = dcs.Delete(key)
		}
		txn.If = append(txn.If, unchanged(key))
		txn.Then = append(txn.Then, op)
	}
	return txn, nil
}

// readAndRepair reads the DCS, and repairs it first if it was restored from a backup. It never returns content that is
// older than the known state: if the repair fails, so does the read.
func (s *Store) readAndRepair(ctx context.Context) (dcs.Snapshot, error) {
	for {
		snap, err := s.Client.Read(ctx)
		if err != nil {
			return dcs.Snapshot{}, err
		}
		plan := s.Tracker.planRepair(snap)
		if plan == nil {
			return snap, nil
		}
		repaired, err := s.repair(ctx, snap, plan)
		if errors.Is(err, dcs.ErrConflict) && ctx.Err() == nil {
			continue // Another member was faster.
		}
		if err != nil {
			return dcs.Snapshot{}, fmt.Errorf("rewrite newer keys after the DCS was restored from a backup: %w", err)
		}
		return repaired, nil
	}
}

// repair carries out plan and returns what the DCS holds afterwards.
func (s *Store) repair(ctx context.Context, snap dcs.Snapshot, plan *repairPlan) (dcs.Snapshot, error) {
	txn, err := s.Tracker.repairTxn(snap, plan)
	if err != nil {
		return dcs.Snapshot{}, err
	}
	result, err := s.Commit(ctx, txn)
	if err != nil {
		return dcs.Snapshot{}, err
	}
	var written []string
	for _, op := range txn.Then[1:] {
		written = append(written, op.Key)
	}
	repaired := snap.Apply(txn, result)
	s.log.Warn("DCS was restored from a backup; rewrote newer keys",
		"keys", written,
		"settings", changedSettings(keyValue(snap, cluster.KeyConfig), keyValue(repaired, cluster.KeyConfig)),
		"lease_version", s.Tracker.Stamp.String())
	return repaired, nil
}

// changedSettings returns the names of the top-level settings that differ between two configurations. It omits the
// values, which can contain secrets.
func changedSettings(before, after string) []string {
	a := jsonObject(before)
	b := jsonObject(after)
	names := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return reflect.DeepEqual(a[name], b[name]) })
}
