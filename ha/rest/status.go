package rest

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// statusJSON is the body of GET /patroni and of the health checks. The fields are in Patroni's order.
type statusJSON struct {
	State           string                     `json:"state"`
	PostmasterStart string                     `json:"postmaster_start_time,omitempty"`
	Role            string                     `json:"role"`
	ServerVersion   int                        `json:"server_version,omitempty"`
	XLog            any                        `json:"xlog,omitempty"` // primaryXLog or replicaXLog
	SyncStandby     bool                       `json:"sync_standby,omitempty"`
	QuorumStandby   bool                       `json:"quorum_standby,omitempty"`
	Timeline        wal.Timeline               `json:"timeline,omitempty"`
	Replication     []replicationJSON          `json:"replication,omitempty"`
	ReplState       string                     `json:"replication_state,omitempty"`
	Pause           bool                       `json:"pause,omitempty"`
	Unlocked        bool                       `json:"cluster_unlocked,omitempty"`
	FailsafeActive  bool                       `json:"failsafe_mode_is_active,omitempty"`
	DCSLastSeen     int64                      `json:"dcs_last_seen"`
	Tags            cluster.Tags               `json:"tags,omitempty"`
	SystemID        string                     `json:"database_system_identifier,omitempty"`
	PendingRestart  bool                       `json:"pending_restart,omitempty"`
	PendingReason   map[string]postgres.Change `json:"pending_restart_reason,omitempty"`
	Patroni         patroniJSON                `json:"patroni"`
	Scheduled       map[string]any             `json:"scheduled_restart,omitempty"`
	WatchdogFailed  bool                       `json:"watchdog_failed,omitempty"`
	Pgregent        *PgregentStatus            `json:"pgregent,omitempty"`
}

type primaryXLog struct {
	Location uint64 `json:"location"`
}

type replicaXLog struct {
	Received  uint64  `json:"received_location"`
	Replayed  uint64  `json:"replayed_location"`
	Timestamp *string `json:"replayed_timestamp"` // null until a transaction is replayed
	Paused    bool    `json:"paused"`
}

type replicationJSON struct {
	User     string  `json:"usename"`
	Name     string  `json:"application_name"`
	Addr     *string `json:"client_addr"` // null for a Unix socket
	State    string  `json:"state"`
	Sync     string  `json:"sync_state"`
	Priority int     `json:"sync_priority"`
}

type patroniJSON struct {
	Version string `json:"version"`
	Scope   string `json:"scope"`
	Name    string `json:"name"`
}

// pythonTime formats t as Patroni does, as in 2026-11-22 19:55:24.909680+00:00. A zero fraction is omitted.
func pythonTime(t time.Time) string { return strings.Replace(cluster.ISOFormat(t.UTC()), "T", " ", 1) }

// status builds the status body from a report.
func status(r *Report, now time.Time) statusJSON {
	s := r.Server
	b := statusJSON{
		State: r.State, Role: r.Role, DCSLastSeen: unixOr0(r.ClusterAt), Tags: r.Tags.Published(), SystemID: r.SystemID,
		Pause: r.Paused, Unlocked: r.Unlocked || !r.ClusterFresh, FailsafeActive: r.FailsafeActive,
		PendingRestart: len(r.PendingRestart) > 0, PendingReason: r.PendingRestart,
		// Patroni members must neither elect nor wait for an ineligible member. This flag is how Patroni expresses
		// "alive, but cannot become the leader".
		WatchdogFailed: r.Ineligible != "" || r.Reason == string(policy.ReasonNotEligible),
		Patroni:        patroniJSON{cluster.ProtocolVersion, r.Scope, r.Name},
		Pgregent:       pgregentStatus(r, now),
	}
	if r.ScheduledRestart != nil {
		b.Scheduled = r.ScheduledRestart.Published()
	}
	if !s.Responding {
		if r.State == cluster.StateRunning && !s.RunsAsPrimary() {
			b.State = cluster.StateUnknown
		}
		return b
	}
	b.PostmasterStart = pythonTime(s.PostmasterStart)
	b.ServerVersion, b.Timeline = s.Version, s.Timeline
	switch s.Role {
	case postgres.RolePrimary:
		b.Role = cluster.RolePrimary
		b.XLog = primaryXLog{uint64(s.Current)}
	case postgres.RoleReplica:
		b.Role = cluster.RoleReplica
		if r.Cluster.Config.StandbyCluster && r.Role != "" {
			b.Role = r.Role
		}
		x := replicaXLog{Received: uint64(max(s.Received, s.Written, s.Replayed)), Replayed: uint64(s.Replayed),
			Paused: s.ReplayPaused}
		if !s.ReplayedAt.IsZero() {
			x.Timestamp = new(pythonTime(s.ReplayedAt))
		}
		b.XLog = x
		b.ReplState = replicationState(s)
		b.SyncStandby, b.QuorumStandby = syncRole(r)
	}
	for _, w := range s.Walsenders {
		row := replicationJSON{User: w.User, Name: w.ApplicationName, State: w.State, Sync: w.SyncState,
			Priority: w.SyncPriority}
		if w.ClientAddr != "" {
			row.Addr = new(w.ClientAddr)
		}
		b.Replication = append(b.Replication, row)
	}
	return b
}

func replicationState(s postgres.Status) string {
	switch {
	case s.Streaming:
		return cluster.ReplicationStreaming
	case s.RestoreCommand:
		return cluster.ReplicationFromArchive
	}
	return ""
}

// syncRole reports whether the `sync` key lists this node as a synchronous or a quorum standby.
func syncRole(r *Report) (sync, quorum bool) {
	k := r.Cluster.Sync
	if k.Leader == "" || r.Cluster.Config.SynchronousMode == "" || !k.IsVoter(r.Name) {
		return false, false
	}
	quorum = r.Cluster.Config.SynchronousMode == "quorum"
	return !quorum, quorum
}

func unixOr0(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.Unix()
}

func pgregentStatus(r *Report, now time.Time) *PgregentStatus {
	p := r.PgregentStatus
	p.StoreAge, p.Writable = -1, r.Writable && now.Before(r.LeaderUntil)
	if !r.ClusterAt.IsZero() {
		p.StoreAge = now.Sub(r.ClusterAt).Seconds()
	}
	p.DCSReadError = r.StoreError
	if !r.WritesFailingSince.IsZero() {
		p.DCSFailingFor = now.Sub(r.WritesFailingSince).Seconds()
	}
	if !r.WroteAt.IsZero() {
		p.DCSWriteAge = max(now.Sub(r.WroteAt), time.Millisecond).Seconds()
	}
	if r.IsLeader && !r.Paused {
		p.LeaseLeft = max(r.LeaderUntil.Sub(now), 0).Seconds()
	}
	if !r.ObservedAt.IsZero() {
		p.EndAge = now.Sub(r.ObservedAt).Seconds()
	}
	h := r.Server.History
	if h.Tip == 0 {
		h = r.Server.Control.TimelineHistory
	}
	p.HistoryTip = h.Tip
	for _, sw := range h.Switches {
		p.History = append(p.History, [2]string{strconv.FormatUint(uint64(sw.Timeline), 10), sw.LSN.String()})
	}
	return &p
}

// WALHistory returns the member's timeline history. It is empty if the history is missing or malformed.
func (p *PgregentStatus) WALHistory() wal.History {
	h := wal.History{Tip: p.HistoryTip}
	for _, e := range p.History {
		tl, err := strconv.ParseUint(e[0], 10, 32)
		lsn, err2 := wal.ParseLSN(e[1])
		if err != nil || err2 != nil {
			return wal.History{}
		}
		h.Switches = append(h.Switches, wal.Switch{Timeline: wal.Timeline(tl), LSN: lsn})
	}
	return h
}

// parseStatus parses a member's status. Fields that are missing or have the wrong type are left zero.
func parseStatus(body []byte) (Status, error) {
	var b struct {
		statusJSON
		WAL any `json:"wal"` // the name of `xlog` in some versions
	}
	var field *json.UnmarshalTypeError
	if err := json.Unmarshal(body, &b); err != nil && !(errors.As(err, &field) && field.Field != "") {
		return Status{}, fmt.Errorf("rest: invalid status response: %w", err)
	}
	if b.XLog == nil {
		b.XLog = b.WAL
	}
	return b.peerStatus(), nil
}

// PeerStatus returns the status that another member would receive, without using HTTP.
func (r *Report) PeerStatus(now time.Time) Status { return status(r, now).peerStatus() }

// peerStatus extracts the fields that other members need.
func (b statusJSON) peerStatus() Status {
	s := Status{
		State: b.State, Role: b.Role, ServerVersion: b.ServerVersion, Timeline: b.Timeline,
		ReplicationState: b.ReplState, Tags: b.Tags, SystemID: b.SystemID, WatchdogFailed: b.WatchdogFailed,
		Version: b.Patroni.Version, Name: b.Patroni.Name, Scope: b.Patroni.Scope, Pgregent: b.Pgregent,
		HasPosition: b.XLog != nil,
	}
	if s.Role == "master" {
		s.Role = cluster.RolePrimary
	}
	for _, r := range b.Replication {
		if r.State == "streaming" {
			s.Streams = append(s.Streams, r.Name)
		}
	}
	switch x := b.XLog.(type) {
	case primaryXLog:
		s.Location = wal.LSN(x.Location)
	case replicaXLog:
		s.Received, s.Replayed = wal.LSN(x.Received), wal.LSN(x.Replayed)
	case map[string]any:
		s.Location, s.Received, s.Replayed = lsn(x["location"]), lsn(x["received_location"]),
			lsn(x["replayed_location"])
	}
	s.InRecovery = s.Location == 0 && s.Role != cluster.RolePrimary
	return s
}

func lsn(v any) wal.LSN {
	f, _ := v.(float64)
	return wal.LSN(max(f, 0))
}
