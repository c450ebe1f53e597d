//go:build linux

package embeddeddcs

import (
	"cmp"
	"context"
	"strings"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/ops"
)

// EtcdMember is a member of the embedded DCS.
type EtcdMember struct {
	// Name is the name of the member. One that has never started has none, and is named by its peer URLs.
	Name string
	// Addresses holds the host:port addresses at which clients reach it.
	Addresses []string
	// Witness reports whether it runs no PostgreSQL.
	Witness bool
	// Learner reports whether it has no vote yet.
	Learner bool
	// Reachable reports whether it responded. One that was started without a quorum does not.
	Reachable bool
	// Healthy reports whether it responded, knows a raft leader and has no alarm.
	Healthy bool
	// RaftLeader reports whether it is the leader of etcd, which need not be the leader of the PostgreSQL cluster.
	RaftLeader bool
}

// Membership describes the members of the embedded DCS.
type Membership struct {
	Members       []EtcdMember // sorted by name
	Voters        int
	HealthyVoters int
	Quorum        int // the number of healthy voters that the DCS needs
}

// Membership returns the members of the embedded DCS and their state. It works without a quorum.
func (m *Member) Membership(ctx context.Context) (Membership, error) {
	if m.etcd == nil {
		return Membership{}, ErrExternalDCS
	}
	members, err := embedded.ListMembers(ctx, *m.etcd)
	if err != nil {
		return Membership{}, withErrorClass(admin.ErrUnavailable, err)
	}
	voters := len(members.Voters())
	result := Membership{Voters: voters, Quorum: voters/2 + 1}
	for _, e := range members {
		member := EtcdMember{Name: etcdMemberName(e), Witness: e.Witness, Learner: e.Learner, Reachable: e.Reachable,
			Healthy: e.Healthy, RaftLeader: e.RaftLeader}
		for _, url := range e.ClientURLs {
			member.Addresses = append(member.Addresses, strings.TrimPrefix(url, "https://"))
		}
		result.Members = append(result.Members, member)
		if e.Healthy && !e.Learner {
			result.HealthyVoters++
		}
	}
	return result, nil
}

// etcdMemberName returns the name by which operators refer to a member. One that has never started has only a URL.
func etcdMemberName(m embedded.Member) string { return cmp.Or(m.Name, strings.Join(m.PeerURLs, ",")) }

func toOpsMembers(members embedded.Members) (converted []ops.EtcdMember) {
	for _, m := range members {
		converted = append(converted, ops.EtcdMember{Name: etcdMemberName(m), PeerURLs: m.PeerURLs, Learner: m.Learner,
			Witness: m.Witness, Healthy: m.Healthy})
	}
	return converted
}

// localEtcd is the member's embedded DCS. It implements ops.EtcdMembership and ops.SurvivingMachine.
type localEtcd struct {
	member     *Member
	connection *clusterConnection
}

// EtcdMembers implements ops.EtcdMembership and ops.SurvivingMachine.
func (l localEtcd) EtcdMembers(ctx context.Context) ([]ops.EtcdMember, error) {
	members, err := embedded.ListMembers(ctx, *l.member.etcd)
	return toOpsMembers(members), err
}
