//go:build linux

package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// WitnessPrefix is the prefix of the keys that mark witnesses. It is followed by the member's name, and lies outside
// the cluster's prefix.
const WitnessPrefix = "/pgregent-etcd/witnesses/"

// IsWitness reports whether keys, the result of reading WitnessPrefix, mark the named member as a witness.
func IsWitness(keys []*mvccpb.KeyValue, name string) bool {
	return slices.ContainsFunc(keys, func(kv *mvccpb.KeyValue) bool { return string(kv.Key) == WitnessPrefix+name })
}

// statusTimeout is how long ListMembers waits for a member before it reports it as unreachable.
const statusTimeout = 2 * time.Second

// Member is a member of the etcd cluster.
type Member struct {
	ID uint64 `json:"id,omitempty"`
	// ClusterID is the ID of the etcd cluster. A forced recovery keeps it, and a restore does not.
	ClusterID uint64 `json:"cluster_id,omitempty"`
	// Name and ClientURLs are empty until the member has started for the first time.
	Name       string   `json:"name,omitempty"`
	ClientURLs []string `json:"client_urls,omitempty"`
	PeerURLs   []string `json:"peer_urls,omitempty"`
	// Learner is set for a member that has no vote yet.
	Learner bool `json:"learner,omitempty"`
	Witness bool `json:"witness,omitempty"`

	// Only ListMembers and QueryHealth set the remaining fields.

	// Reachable reports whether the member responded. One that was started without a quorum does not.
	Reachable bool `json:"-"`
	// Healthy reports whether the member responded, knows a raft leader and has no alarm.
	Healthy    bool `json:"-"`
	RaftLeader bool `json:"-"`
	// RaftIndex is the index of the last entry that the member knows to be committed.
	RaftIndex uint64 `json:"-"`
}

// DisplayName returns the name by which operators refer to the member. One that has never started has only a URL.
func (m *Member) DisplayName() string { return cmp.Or(m.Name, strings.Join(m.PeerURLs, ",")) }

// Members is a list of members, sorted by name.
type Members []Member

// Find returns the member with the name.
func (ms Members) Find(name string) (Member, bool) {
	i := slices.IndexFunc(ms, func(m Member) bool { return m.Name == name })
	if i < 0 || name == "" {
		return Member{}, false
	}
	return ms[i], true
}

// Voters returns the members that are not learners.
func (ms Members) Voters() Members {
	return slices.DeleteFunc(slices.Clone(ms), func(m Member) bool { return m.Learner })
}

// ClientURLs returns the client URLs of all members in the list.
func (ms Members) ClientURLs() []string {
	var urls []string
	for _, m := range ms {
		urls = append(urls, m.ClientURLs...)
	}
	return urls
}

// Sort sorts the members by name.
func (ms Members) Sort() {
	slices.SortFunc(ms, func(a, b Member) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
}

func (c Config) membersFile() string { return filepath.Join(c.StateDir(), "members.json") }

// KnownMembers returns the members as the local server last saw them. It contacts no server. While a StartRequest is
// pending, the list has one entry without an ID, which only says where to connect.
func KnownMembers(c Config) (ms Members, err error) {
	err = readJSON(c.membersFile(), &ms)
	return ms, err
}

// SaveKnownMembers replaces the list in the state directory that KnownMembers returns.
func SaveKnownMembers(c Config, ms Members) error { return writeJSON(c.membersFile(), ms) }

// Endpoints returns the client URLs at which the cluster may be reached: those of the known voters with the local one
// first, or Config.Hosts and the local one if no member is known. The list is never empty.
func Endpoints(c Config) []string {
	members, _ := KnownMembers(c) // an unreadable file is like a missing one
	return endpointsOf(c, members)
}

func endpointsOf(c Config, members Members) []string {
	var urls []string
	for _, m := range members.Voters() {
		if m.Name == c.Name && c.Name != "" {
			urls = slices.Insert(urls, 0, c.ClientURL())
		} else {
			urls = append(urls, m.ClientURLs...)
		}
	}
	if len(urls) > 0 {
		return urls
	}
	for _, host := range c.Hosts {
		if host != c.ConnectAddress {
			urls = append(urls, URL(host))
		}
	}
	return append(urls, c.ClientURL())
}

// OtherClientURLs returns the client URLs of all other members that are known. It includes learners, which may have been
// promoted since the list was saved.
func OtherClientURLs(c Config) []string {
	known, _ := KnownMembers(c) // Endpoints falls back to the configuration
	all := slices.Concat(known.ClientURLs(), Endpoints(c))
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(url string) bool { return url == c.ClientURL() })
}

// ListMembers returns the members and their health. It needs no quorum: without one, the list comes from KnownMembers.
// It takes at most 4 s.
func ListMembers(ctx context.Context, c Config) (Members, error) {
	members, err := currentMembers(ctx, c)
	if err != nil {
		known, readErr := KnownMembers(c)
		members = slices.DeleteFunc(known, func(m Member) bool { return m.ID == 0 })
		if len(members) == 0 {
			return nil, errors.Join(err, readErr)
		}
	}
	members.QueryHealth(ctx, c)
	return members, nil
}

// QueryHealth asks all members concurrently for their status, and sets the fields that describe their health.
func (ms Members) QueryHealth(ctx context.Context, c Config) {
	var wg sync.WaitGroup
	for i := range ms {
		wg.Go(func() { ms[i].queryStatus(ctx, c) })
	}
	wg.Wait()
}

func currentMembers(ctx context.Context, c Config) (Members, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return MembersAt(ctx, c, Endpoints(c))
}

// MembersAt returns the members according to the first voter at urls that has a quorum.
func MembersAt(ctx context.Context, c Config, urls []string) (Members, error) {
	client, err := DialURLs(ctx, c, urls)
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	return client.Members(ctx)
}

// queryStatus sets the fields that describe the member's health.
func (m *Member) queryStatus(ctx context.Context, c Config) {
	if len(m.ClientURLs) == 0 {
		return
	}
	status, err := statusAt(ctx, c, m.ClientURLs[0])
	if err != nil || status.Header.MemberId != m.ID {
		return
	}
	m.Reachable = true
	m.Healthy = status.Leader != 0 && len(status.Errors) == 0
	m.RaftLeader = status.Leader == m.ID
	m.RaftIndex = status.RaftIndex
}

// statusAt returns the status of the member at a client URL. It waits for at most statusTimeout.
func statusAt(ctx context.Context, c Config, url string) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	client, err := newClient(c, url)
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()
	return pb.NewMaintenanceClient(client.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
}

// Members returns the current members, without their health.
func (c *Client) Members(ctx context.Context) (Members, error) {
	list, err := c.MemberList(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the etcd members: %w", err)
	}
	witnesses, err := c.Get(ctx, WitnessPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, fmt.Errorf("list the witnesses: %w", err)
	}
	var members Members
	for _, m := range list.Members {
		members = append(members, Member{ID: m.ID, ClusterID: list.Header.ClusterId, Name: m.Name,
			ClientURLs: m.ClientURLs, PeerURLs: m.PeerURLs, Learner: m.IsLearner, Witness: IsWitness(witnesses.Kvs, m.Name)})
	}
	members.Sort()
	return members, nil
}
