package cluster

import (
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres/wal"
)

// RemotePrimary is the placeholder member name of the remote server that a standby leader follows. It cannot collide
// with a real member, because member names contain no slash.
const RemotePrimary = "remote/primary"

// Remote is the standby_cluster section, which describes the cluster that this one follows. It is zero if this is not a
// standby cluster.
type Remote struct {
	// Host is an address or a comma-separated list, of which the server that accepts writes is used. If Host is empty,
	// WAL comes only from RestoreCommand.
	Host string
	Port int
	Slot string // primary_slot_name: an existing slot on the remote server, or empty
	// RestoreCommand and ArchiveCleanupCommand override the corresponding settings on every member.
	RestoreCommand, ArchiveCleanupCommand string
	// MinApplyDelay is recovery_min_apply_delay. It applies only to the standby leader; replicas add no further delay.
	MinApplyDelay string
	Methods       []string // create_replica_methods for the standby leader; nil means basebackup
}

// parseRemote parses the standby_cluster section and reports whether it is in effect.
func parseRemote(section map[string]any) (r Remote, ok bool) {
	if !truthy(section["host"]) && !truthy(section["port"]) && !truthy(section["restore_command"]) {
		return r, false
	}
	text := func(key string) string {
		if !truthy(section[key]) {
			return ""
		}
		return pythonStr(section[key])
	}
	r = Remote{Host: text("host"), Slot: text("primary_slot_name"), RestoreCommand: text("restore_command"),
		ArchiveCleanupCommand: text("archive_cleanup_command"), MinApplyDelay: text("recovery_min_apply_delay")}
	r.Methods = ReplicaMethods(section)
	if port, given := parseInt(section["port"]); given && port > 0 && port < 1<<16 {
		r.Port = int(port)
	}
	if r.Host == "" && r.Port != 0 {
		r.Host = "localhost"
	}
	if r.Host != "" && r.Port == 0 {
		r.Port = 5432
	}
	if r.Slot != "" {
		r.Slot = SlotName(r.Slot)
	}
	return r, true
}

// RemoteStatus is the standby leader's last observation of the remote server that it follows.
type RemoteStatus struct {
	End     wal.LSN `json:"end,omitempty"`     // its end of WAL; 0 until it first responds
	Replica bool    `json:"replica,omitempty"` // it does not accept writes
	// UnreachableSince is the time since which the server has been unreachable, or zero if it responds.
	UnreachableSince time.Time `json:"silent,omitzero"`
}

// UpstreamHostPort returns the standby_cluster host and port with which another cluster can follow this one across
// leader changes. The host is a comma-separated list of all members. The result ok is false if the members use
// different ports, because standby_cluster has only one.
func (c Cluster) UpstreamHostPort() (host string, port int, ok bool) {
	var hosts []string
	ok = true
	for _, m := range c.Members {
		at, on := m.HostPort()
		if at == "" {
			continue
		}
		if !slices.Contains(hosts, at) {
			hosts = append(hosts, at)
		}
		ok = ok && (port == 0 || on == port)
		port = on
	}
	return strings.Join(hosts, ","), port, ok
}
