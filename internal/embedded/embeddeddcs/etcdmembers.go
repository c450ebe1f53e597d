//go:build linux

package embeddeddcs

import (
	"context"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/ops"
)

// EtcdMember is a member of the embedded DCS. The command line does not import package embedded.
type EtcdMember = embedded.Member

// Membership returns the members of the embedded DCS and their state. It works without a quorum.
func (m *Member) Membership(ctx context.Context) (embedded.Members, error) {
	if m.etcd == nil {
		return nil, ErrExternalDCS
	}
	members, err := embedded.ListMembers(ctx, *m.etcd)
	return members, withErrorClass(admin.ErrUnavailable, err)
}

func toOpsMembers(members embedded.Members) (converted []ops.EtcdMember) {
	for _, m := range members {
		converted = append(converted, ops.EtcdMember{Name: m.DisplayName(), PeerURLs: m.PeerURLs, Learner: m.Learner,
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
