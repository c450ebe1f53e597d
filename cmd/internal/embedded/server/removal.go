package server

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/pgregent/pgregent/cmd/internal/embedded"
)

const confirmRemovalTimeout = 3 * time.Second

// explainStop returns the error for a server that has stopped by itself, and records it if the member was removed.
//
// etcd stops as "permanently removed" on any response 403 or 410 from a peer's address. A removal stops PostgreSQL for
// good, so it must be confirmed.
func (m *member) explainStop(ctx context.Context) error {
	if m.etcd.IsIDRemoved(uint64(m.etcd.MemberID())) || m.othersConfirmRemoval(ctx) {
		return errors.Join(embedded.ErrRemoved, embedded.MarkRemoved(m.config))
	}
	return errors.New("etcd stopped because another member rejected it")
}

// othersConfirmRemoval reports whether a member of this cluster that has a quorum does not list this one. All are
// asked, because after a forced recovery the lost members may still list each other.
func (m *member) othersConfirmRemoval(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, confirmRemovalTimeout)
	defer cancel()
	others := otherClientURLs(m.config)
	confirmed := make(chan bool, len(others))
	for _, url := range others {
		go func() { confirmed <- m.confirmsRemoval(ctx, url) }()
	}
	for range others {
		if <-confirmed {
			return true
		}
	}
	return false
}

func (m *member) confirmsRemoval(ctx context.Context, url string) bool {
	client, err := embedded.DialURLs(ctx, m.config, []string{url})
	if err != nil {
		return false
	}
	defer func() { _ = client.Close() }()
	list, err := client.MemberList(ctx)
	if err != nil || list.Header.ClusterId != uint64(m.etcd.Cluster().ID()) {
		return false
	}
	return !slices.ContainsFunc(list.Members, func(o *pb.Member) bool { return o.ID == uint64(m.etcd.MemberID()) })
}
