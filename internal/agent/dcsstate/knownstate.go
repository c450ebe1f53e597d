package dcsstate

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/sched"
)

// KnownStateFile holds a knownState in the state directory.
const KnownStateFile = "dcs-state.json"

// memberRetention is how long a member's key must be absent before the member is dropped from knownState.Members.
const memberRetention = time.Hour

// trackedKeys are the keys that a knownState holds.
var trackedKeys = append([]string{cluster.KeyRestored}, keysToRepair...)

// knownState is the newest DCS content that this member has read. The stamp of the lease record dates it: a DCS with
// an older record was restored from a backup.
type knownState struct {
	Scope         string            `json:"scope,omitempty"` // earlier versions left it empty
	SystemID      string            `json:"system_id"`
	Stamp         lease.Stamp       `json:"stamp"`
	LeaseHolder   string            `json:"holder,omitempty"`  // of the record with that stamp
	LeaseMetadata string            `json:"note,omitempty"`    // of the same record: the lineage of the leader's WAL
	Keys          map[string]string `json:"keys"`              // the values of trackedKeys; an absent key has no entry
	Members       []string          `json:"members,omitempty"` // ascending; includes members whose key has expired

	// MetadataStamp is the stamp of the record that LeaseMetadata was read from. Stamp is greater if it came from another
	// member.
	MetadataStamp lease.Stamp `json:"note_stamp,omitzero"`

	// MembersComplete reports whether Members was collected while the cluster had a leader, and not merely from a DCS that
	// may have been restored.
	MembersComplete bool `json:"complete,omitempty"`
}

// SavedSnapshot returns the keys in the contents of a KnownStateFile. It is empty if they are unreadable.
func SavedSnapshot(contents []byte) (snap dcs.Snapshot) {
	var state knownState
	_ = json.Unmarshal(contents, &state)
	for _, key := range slices.Sorted(maps.Keys(state.Keys)) {
		snap.Items = append(snap.Items, dcs.Item{Key: key, Value: []byte(state.Keys[key]), Version: 1})
	}
	return snap
}

// Tracker maintains the knownState and saves it in the background.
//
// It does not save every renewal. It saves a change of content, and again at the next stamp, so that the saved stamp
// is greater than that of any backup that lacks the change.
type Tracker struct {
	self component.Identity
	host sched.Host
	log  *slog.Logger
	disk component.Disk

	knownState

	memberLastSeenAt map[string]time.Duration // by member: when its key was last present
	lastChangeStamp  lease.Stamp              // the stamp of the last change, until a greater one has been saved
	logLimiter       component.LogLimiter
	observed         bool // this process has seen the cluster in the DCS
	dirty            bool
	saving           bool
}

// newTracker returns a tracker that knows nothing until Load or Observe is called.
func newTracker(env component.Env) *Tracker {
	return &Tracker{
		self: env.Self,
		host: env.Host,
		log:  env.Log,
		disk: env.Disk,
	}
}

// Load reads the state that an earlier process saved. Without a usable file the member starts with no state.
func (t *Tracker) Load() {
	b, err := t.disk.Load(KnownStateFile)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var state knownState
	if err == nil {
		err = json.Unmarshal(b, &state)
	}
	if err != nil {
		t.log.Warn("ignoring unreadable copy of the DCS state", "file", KnownStateFile, "error", err)
		return
	}
	t.knownState = state
	if t.isFromAnotherScope() {
		t.log.Warn("scope has changed since the agent last ran", "scope", t.self.Scope, "saved_scope", t.Scope)
	}
}

// Observe records what the DCS holds. c is the decoded snap, and record is its lease record, or zero if there is none.
// confirmed reports whether that record is known to be current. The caller has made sure that snap needs no repair.
func (t *Tracker) Observe(snap dcs.Snapshot, c *cluster.Cluster, record lease.Record, confirmed bool) {
	if !c.Initialize.Valid() {
		return // The DCS is empty or the cluster is being created. The last state remains the newest.
	}
	t.observed = true
	if c.Initialize.SystemID != t.SystemID {
		t.knownState = knownState{SystemID: c.Initialize.SystemID}
	}
	changed := t.Scope != t.self.Scope
	t.Scope = t.self.Scope
	changed = t.observeKeys(snap, c) || changed
	changed = t.observeMembers(c.Members) || changed
	if confirmed && !t.MembersComplete {
		t.MembersComplete = true
		changed = true
	}
	if marker := parseRestoreMarker(t.Keys[cluster.KeyRestored]); marker.Stamp.Compare(t.Stamp) > 0 {
		if marker.Stamp.Epoch != t.Stamp.Epoch { // An epoch has only one holder.
			t.LeaseHolder = ""
		}
		t.Stamp = marker.Stamp
	}
	if stamp := record.Stamp(); stamp.Compare(t.Stamp) > 0 {
		changed = changed || t.lineageChanged(record)
		t.LeaseMetadata = string(record.Metadata)
		t.MetadataStamp = stamp
		t.Stamp = stamp
		t.LeaseHolder = record.Holder
	}
	switch {
	case changed:
		t.lastChangeStamp = t.Stamp
		t.dirty = true
	case t.lastChangeStamp != lease.Stamp{} && t.lastChangeStamp != t.Stamp:
		t.lastChangeStamp = lease.Stamp{}
		t.dirty = true
	}
}

// lineageChanged reports whether record is newer than the known one and has another epoch or another lineage.
func (t *Tracker) lineageChanged(record lease.Record) bool {
	stamp := record.Stamp()
	return stamp.Compare(t.Stamp) > 0 && (stamp.Epoch != t.Stamp.Epoch || string(record.Metadata) != t.LeaseMetadata)
}

// WALMayBeReplaced reports whether a leader may have replaced its WAL under the same timeline number between the known
// record and this one. That takes a rewind, so either a remote cluster to follow or another leader in between.
func (t *Tracker) WALMayBeReplaced(record lease.Record) bool {
	if t.SystemID == "" || !t.lineageChanged(record) {
		return false
	}
	before, _ := cluster.ParseLeaseMetadata([]byte(t.LeaseMetadata))
	after, _ := cluster.ParseLeaseMetadata(record.Metadata)
	skippedEpoch := record.Stamp().Epoch > t.Stamp.Epoch+1
	followed := before.StandbyLeader || after.StandbyLeader || len(after.RemotePromotions) > len(before.RemotePromotions)
	// A second rewind to the same remote timeline leaves RemoteData as it was, but removes the promotion from the
	// lineage.
	abandoned := before.Promotion.ID != "" &&
		!slices.ContainsFunc(after.Lineage(), func(p cluster.Promotion) bool { return p.ID == before.Promotion.ID })
	return followed || abandoned || skippedEpoch
}

// observeKeys copies trackedKeys and reports whether a change has to be saved. The status key changes with every
// commit, so it is saved only along with the others.
func (t *Tracker) observeKeys(snap dcs.Snapshot, c *cluster.Cluster) (changed bool) {
	if t.Keys == nil {
		t.Keys = make(map[string]string)
	}
	for _, key := range trackedKeys {
		item, _ := snap.Item(key)
		if string(item.Value) == t.Keys[key] {
			continue
		}
		if key == cluster.KeyConfig {
			if !c.Config.Present || c.Config.Err != nil {
				continue // The last configuration stays in effect.
			}
			t.warnIfAsynchronous(c.Config.Dynamic)
		}
		if len(item.Value) == 0 {
			delete(t.Keys, key)
		} else {
			t.Keys[key] = string(item.Value)
		}
		changed = changed || key != cluster.KeyStatus
	}
	return changed
}

// warnIfAsynchronous logs that a new configuration ends synchronous replication. This also covers a restore that the
// lease record does not reveal, such as one under a Patroni leader.
func (t *Tracker) warnIfAsynchronous(next cluster.Dynamic) {
	previous := cluster.ParseDynamic(jsonObject(t.Keys[cluster.KeyConfig])).SynchronousMode
	if previous != "" && next.SynchronousMode == "" && !next.StandbyCluster {
		t.log.Warn("synchronous_mode was turned off in the DCS: a failover can now lose commits", "was", previous)
	}
}

// observeMembers updates Members and reports whether the list changed.
func (t *Tracker) observeMembers(members []cluster.Member) (changed bool) {
	now := t.host.Now()
	if t.memberLastSeenAt == nil {
		t.memberLastSeenAt = make(map[string]time.Duration)
	}
	for i := range members {
		name := members[i].Name
		t.memberLastSeenAt[name] = now
		if at, found := slices.BinarySearch(t.Members, name); !found {
			t.Members = slices.Insert(t.Members, at, name)
			changed = true
		}
	}
	count := len(t.Members)
	t.Members = slices.DeleteFunc(t.Members, func(name string) bool {
		if _, ok := t.memberLastSeenAt[name]; !ok {
			t.memberLastSeenAt[name] = now // It was loaded from the file.
		}
		return now-t.memberLastSeenAt[name] > memberRetention
	})
	return changed || len(t.Members) != count
}

// FailsafeMembers returns the last known failsafe list in ascending order.
func (t *Tracker) FailsafeMembers() []string {
	return slices.Sorted(maps.Keys(jsonObject(t.Keys[cluster.KeyFailsafe])))
}

// PossibleSuccessors returns the members that may have been the leader while this agent was down, if the DCS has been
// empty since it started. That needs a sign that the cluster went on: the local server has crashed, or it was a primary
// and has handed the lease to another. Tools that restore a backup stop the cluster cleanly, and then start only its
// primary.
func (t *Tracker) PossibleSuccessors(wasPrimary, crashed bool) []string {
	if t.observed {
		return nil
	}
	release, _ := cluster.ParseLeaseMetadata([]byte(t.LeaseMetadata))
	sawSuccessor := wasPrimary && t.LeaseHolder != "" && t.LeaseHolder != t.self.Name
	namedSuccessor := t.LeaseHolder == t.self.Name && release.Target != ""
	if !sawSuccessor && !namedSuccessor && !crashed {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(t.Members), func(name string) bool { return name == t.self.Name })
}

// StoppedAsLastLeader reports whether the last known lease record is this member's release after a clean shutdown, with
// no successor named.
func (t *Tracker) StoppedAsLastLeader() bool {
	release, _ := cluster.ParseLeaseMetadata([]byte(t.LeaseMetadata))
	return t.LeaseHolder == t.self.Name && release.End.LSN != 0 && release.Target == "" && !release.Crashed
}

// MatchesSystemID reports whether the state is that of the cluster with the given system identifier.
func (t *Tracker) MatchesSystemID(systemID string) bool {
	return systemID != "" && systemID == t.SystemID
}

// Save writes a changed state in the background, because a stalled disk must not delay a renewal (invariant I21).
// After an error, the next call tries again.
func (t *Tracker) Save(ctx context.Context) {
	if !t.dirty || t.saving {
		return
	}
	t.saving = true
	t.host.Go(func() {
		defer func() { t.saving = false }()
		for t.dirty {
			t.dirty = false
			b, err := json.Marshal(t.knownState)
			if err == nil {
				err = t.disk.Save(ctx, KnownStateFile, b)
			}
			if err != nil {
				t.dirty = true
				t.log.Log(ctx, t.logLimiter.Level(KnownStateFile, t.host.Now()), "failed to save the copy of the DCS state",
					"file", KnownStateFile, "error", err)
				return
			}
		}
	})
}

// AwaitSave waits up to component.ExitSaveTimeout for a save in progress.
func (t *Tracker) AwaitSave(ctx context.Context) {
	t.host.Await(ctx, component.ExitSaveTimeout, func() bool { return !t.saving })
}

// jsonObject decodes a JSON object. It returns nil for anything else.
func jsonObject(text string) map[string]any {
	var object map[string]any
	if json.Unmarshal([]byte(text), &object) != nil {
		return nil
	}
	return object
}
