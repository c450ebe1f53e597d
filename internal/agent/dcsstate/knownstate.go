package dcsstate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"reflect"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/ancestry"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/dynconfig"
	"github.com/pgregent/pgregent/internal/knownstate"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/sched"
)

// memberRetention is how long a member's key must be absent before the member is dropped from State.Members.
const memberRetention = time.Hour

// trackedKeys are the permanent keys that decide durability and elections.
var trackedKeys = []string{
	cluster.KeyConfig, cluster.KeySync, cluster.KeyHistory, cluster.KeyFailsafe, cluster.KeyStatus, cluster.KeyFailover,
	cluster.KeyUpgrade,
}

// Tracker maintains the knownstate.State and saves it in the background.
//
// It does not save every renewal. It saves a change of content, and again at the next stamp, so that the saved stamp
// is greater than that of any backup that lacks the change.
type Tracker struct {
	self component.Identity
	host sched.Host
	log  *slog.Logger
	disk component.Disk

	knownstate.State

	memberLastSeenAt map[string]time.Duration // by member: when its key was last present
	lastChangeStamp  lease.Stamp              // the stamp of the last change, until a greater one has been saved
	logLimiter       component.LogLimiter
	hasClusterData   bool // see SetHasClusterData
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
	b, err := t.disk.Load(knownstate.File)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var state knownstate.State
	if err == nil {
		err = knownstate.Format.Unmarshal(b, &state)
	}
	if err != nil {
		t.log.Warn("ignoring unreadable copy of the DCS state", "file", knownstate.File, "error", err)
		return
	}
	t.State = state
	if t.isFromAnotherScope() {
		t.log.Warn("scope has changed since the agent last ran", "scope", t.self.Scope, "saved_scope", t.Scope)
	}
}

// Observe records what the DCS holds. c is the decoded snap, and record is its lease record, or zero if there is none.
// confirmed reports whether that record is known to be current. The caller has made sure that snap needs no repair.
func (t *Tracker) Observe(snap dcs.Snapshot, c *cluster.Cluster, record lease.Record, confirmed bool) {
	if record.Void {
		t.Forget()
		return
	}
	if !c.Initialize.Valid() && record.Epoch == 0 {
		return // The DCS is empty or the cluster is being created. The last state remains the newest.
	}
	if c.Initialize.Valid() && c.Initialize.SystemID != t.SystemID {
		t.State = knownstate.State{SystemID: c.Initialize.SystemID}
	}
	changed := t.Scope != t.self.Scope
	t.Scope = t.self.Scope
	changed = t.observeKeys(snap, c) || changed
	changed = t.observeMembers(c.Members, c.MemberRemoval.Member, confirmed && c.Leader.Name != "") || changed
	if confirmed && !t.MembersComplete {
		t.MembersComplete = true
		changed = true
	}
	if _, hasLeader := c.Member(c.Leader.Name); hasLeader && t.PatroniLed != c.HasPatroniLeader() {
		t.PatroniLed = !t.PatroniLed
		changed = true
	}
	t.Lease.Counter = record.Counter
	changed = changed || !reflect.DeepEqual(t.Lease, record)
	t.Lease = record
	switch {
	case changed:
		t.lastChangeStamp = record.Stamp()
		t.dirty = true
	case t.lastChangeStamp != lease.Stamp{} && t.lastChangeStamp != record.Stamp():
		t.lastChangeStamp = lease.Stamp{}
		t.dirty = true
	}
}

// Forget discards the copy because the cluster is being created again. Only the epoch and the incarnations remain, so
// that the new cluster supersedes the copies of the other members.
func (t *Tracker) Forget() {
	t.dirty = t.dirty || t.SystemID != ""
	t.State = knownstate.State{Lease: lease.Record{Epoch: t.Lease.Epoch, Incarnations: t.Lease.Incarnations, Void: true}}
}

// SetHasClusterData sets whether the local data directory is still that of the cluster in the copy. Only then does this
// member write the copy into an empty DCS. Tools that restore or upgrade a cluster replace the data and delete the keys.
func (t *Tracker) SetHasClusterData(has bool) { t.hasClusterData = has }

// LeaseMetadata returns the metadata of the lease record in the copy.
func (t *Tracker) LeaseMetadata() cluster.LeaseMetadata {
	metadata, _ := cluster.ParseLeaseMetadata(t.Lease.Metadata)
	return metadata
}

// lineageChanged reports whether record has another epoch or another lineage than the known one.
func (t *Tracker) lineageChanged(record lease.Record) bool {
	return record.Epoch != 0 && (record.Epoch != t.Lease.Epoch || !bytes.Equal(record.Metadata, t.Lease.Metadata))
}

// WALMayBeReplaced reports whether a leader may have replaced its WAL under the same timeline number between the known
// record and this one. That takes a rewind, so either a remote cluster to follow or another leader in between.
func (t *Tracker) WALMayBeReplaced(record lease.Record) bool {
	if t.SystemID == "" || !t.lineageChanged(record) {
		return false
	}
	before := t.LeaseMetadata()
	after, _ := cluster.ParseLeaseMetadata(record.Metadata)
	skippedEpoch := record.Epoch > t.Lease.Epoch+1
	followed := before.StandbyLeader || after.StandbyLeader || len(after.RemotePromotions) > len(before.RemotePromotions)
	// A second rewind to the same remote timeline leaves RemoteData as it was, but removes the promotion from the
	// lineage.
	abandoned := before.Promotion.ID != "" &&
		!slices.ContainsFunc(ancestry.Lineage(after), func(p cluster.Promotion) bool { return p.ID == before.Promotion.ID })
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
func (t *Tracker) warnIfAsynchronous(next dynconfig.Dynamic) {
	previous := dynconfig.Parse(jsonObject(t.Keys[cluster.KeyConfig])).SynchronousMode
	if previous != "" && next.SynchronousMode == "" && !next.StandbyCluster {
		t.log.Warn("synchronous_mode was turned off in the DCS: a failover can now lose commits", "was", previous)
	}
}

// observeMembers updates Members and reports whether the list changed. An absent member is dropped only while the
// cluster has a leader, because it may otherwise be the one that knows the newest state. removed is the member that an
// operator is removing, or "". It is not retained.
func (t *Tracker) observeMembers(members []cluster.Member, removed string, hasLeader bool) (changed bool) {
	now := t.host.Now()
	if t.memberLastSeenAt == nil {
		t.memberLastSeenAt = make(map[string]time.Duration)
	}
	for i := range members {
		if members[i].APIURL == "" {
			continue
		}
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
		absentFor := now - t.memberLastSeenAt[name]
		return hasLeader && (absentFor > memberRetention || name == removed && absentFor > 0)
	})
	return changed || len(t.Members) != count
}

// StoppedAsLastLeader reports whether the last known lease record is this member's release after a clean shutdown, with
// no successor named.
func (t *Tracker) StoppedAsLastLeader() bool {
	release := t.LeaseMetadata()
	wasLastHolder := t.Lease.Holder == t.self.Name && !t.Lease.IsRestored()
	stoppedCleanly := release.End.LSN != 0 && !release.Crashed
	return wasLastHolder && stoppedCleanly && release.Target == ""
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
			b, err := knownstate.Format.Marshal(t.State)
			if err == nil {
				err = t.disk.Save(ctx, knownstate.File, b)
			}
			if err != nil {
				t.dirty = true
				t.log.Log(ctx, t.logLimiter.Level(knownstate.File, t.host.Now()), "failed to save the copy of the DCS state",
					"file", knownstate.File, "error", err)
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
