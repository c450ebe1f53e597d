package lineage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/postgres/wal"
)

// persistentState is the node's persistent state, which must outlive both the process and the data directory.
type persistentState struct {
	disk       component.Disk
	saveFailed bool // the last save failed

	// Scope is the scope that FollowedRemote belongs to.
	Scope string `json:"scope,omitempty"`
	// SystemID identifies the cluster that the other fields belong to. A different one resets them.
	SystemID string `json:"system_id,omitempty"`
	// BootstrapIncomplete reports whether this node created the cluster and has not created all its users yet. It is
	// cleared by a clone, a rewind, another member's promotion or another system identifier, which show that the data was
	// replaced or is in use.
	BootstrapIncomplete bool `json:"bootstrap_incomplete,omitempty"`
	// InitialTimeline is the latest timeline that this node has written without a promotion of its own: the one on which it
	// created or upgraded the cluster, or took over a running primary.
	InitialTimeline wal.Timeline `json:"initial_timeline,omitempty"`
	// RestoredFromBackup reports whether the data was restored from a backup and has been neither the leader nor its
	// replica since.
	RestoredFromBackup bool `json:"restored_from_backup,omitempty"`
	// AheadOfPrimaryTimeline is the timeline on which the data here was found ahead of its primary; 0 if it was not. It is
	// kept because positions no longer show that once the primary has written more.
	AheadOfPrimaryTimeline wal.Timeline `json:"ahead_of_primary_timeline,omitempty"`
	// OverwrittenTimeline is the timeline on which the server here ran as primary after it had lost WAL; 0 if it did not.
	OverwrittenTimeline wal.Timeline `json:"overwritten_timeline,omitempty"`
	// DataFromRemoteCluster reports whether the data was cloned from or rewound to a remote cluster and has seen no local
	// promotion since. The lease metadata must say so.
	DataFromRemoteCluster bool `json:"data_from_remote_cluster,omitempty"`
	// FollowedRemote is the remote cluster that this one follows or last followed, if any.
	FollowedRemote remoteAddress `json:"followed_remote,omitzero"`
	// RestartDue reports whether PostgreSQL was stopped for an operator's request and has not been started again.
	RestartDue bool `json:"restart_due,omitempty"`
	// RejectClients reports whether the primary rejects clients until its standbys have caught up.
	RejectClients bool `json:"reject_clients,omitempty"`
	// Superseded reports whether the cluster has committed a major upgrade since this data was current.
	Superseded bool `json:"superseded,omitempty"`
	// StandbySignalState is zero unless the cluster is paused and this node was its last leader.
	StandbySignalState StandbySignalState `json:"maintenance,omitzero"`
}

// StandbySignalState determines whether the last leader's agent may remove standby.signal during the current pause.
type StandbySignalState struct {
	// SignalRemovedFor identifies the run of the primary after which the file was removed.
	SignalRemovedFor string `json:"signal_removed_for,omitempty"`
	// Replaced reports whether another member has run as primary since the server here stopped.
	Replaced bool `json:"replaced,omitempty"`
}

// remoteAddress is the address of a remote cluster. Until is when its monitoring ends after a promotion. It is zero
// while the cluster is followed.
type remoteAddress struct {
	Host  string    `json:"host"`
	Port  int       `json:"port"`
	Until time.Time `json:"until,omitzero"`
}

// stateFile holds the state in the state directory.
const stateFile = "state.json"

// StateFormat is the format of the file that holds the member's persistent state.
var StateFormat = versioned.Format{Name: stateFile, Version: 1}

func loadState(d component.Disk) (*persistentState, error) {
	s := &persistentState{disk: d}
	b, err := d.Load(stateFile)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return nil, fmt.Errorf("ha: read member state: %w", err)
	}
	if err := StateFormat.Unmarshal(b, s); err != nil {
		return nil, fmt.Errorf("ha: %s is corrupt: %w; move it away to start without it",
			stateFile, err)
	}
	return s, nil
}

// save writes the state. If the disk is slow, the state is durable only after statedir.Dir.Flush, which precedes every
// start and promotion of PostgreSQL and every task that changes its data.
func (s *persistentState) save() error {
	s.saveFailed = true
	b, err := StateFormat.Marshal(s)
	if err == nil {
		err = s.disk.Save(context.Background(), stateFile, append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("ha: save member state: %w", err)
	}
	s.saveFailed = false
	return nil
}

// resetDataDirFields resets the fields that describe the contents of the data directory.
func (s *persistentState) resetDataDirFields() {
	s.BootstrapIncomplete = false
	s.RestoredFromBackup = false
	s.DataFromRemoteCluster = false
	s.AheadOfPrimaryTimeline = 0
	s.OverwrittenTimeline = 0
}

// ResetIfSystemIDChanged resets the state if it belongs to another cluster, and reports whether it did.
func (s *persistentState) ResetIfSystemIDChanged(systemID string) bool {
	if s.SystemID == systemID {
		return false
	}
	s.SystemID, s.BootstrapIncomplete, s.DataFromRemoteCluster = systemID, false, false
	s.InitialTimeline = 0
	s.AheadOfPrimaryTimeline = 0
	s.OverwrittenTimeline = 0
	s.Superseded = false
	return true
}

// setScope resets the fields that describe the cluster of another scope. The others describe the data directory and its
// server, so they remain true.
func (s *persistentState) setScope(scope string) {
	if s.Scope != scope {
		s.FollowedRemote = remoteAddress{}
	}
	s.Scope = scope
}
