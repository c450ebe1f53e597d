//go:build linux

package embedded

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/sys/hostcache"
	"github.com/pgregent/pgregent/internal/sys/osproc"
)

const (
	// dialTimeout limits Dial.
	dialTimeout = 5 * time.Second
	// changeTimeout limits a membership change. etcd refuses changes for 5 s after a member has connected.
	changeTimeout = 20 * time.Second
	changeBackoff = 200 * time.Millisecond
)

// ProposalTimeout limits one attempt at a membership change. raft silently drops the change if another is in progress
// or the leader changes, and etcd then waits for as long as the caller does.
const ProposalTimeout = 2 * time.Second

// QuorumProbeKey is the key that Dial reads to find a voter with a quorum. It never exists.
const QuorumProbeKey = "\x00"

// ErrNoQuorum reports that no member could serve a linearizable read.
var ErrNoQuorum = errors.New("no member of the embedded etcd is reachable and has a quorum")

// ErrNoSuchMember reports that the etcd cluster has no member with a name.
var ErrNoSuchMember = errors.New("the embedded etcd has no such member")

// Client is a connection to one voter, for administration. It does not fail over to another. It is safe for concurrent
// use, and must be closed.
type Client struct {
	*clientv3.Client
	config Config
}

// Dial connects to the first of Endpoints(c) that serves a linearizable read. It makes one attempt of at most 5 s; the
// error then matches ErrNoQuorum.
func Dial(ctx context.Context, c Config) (*Client, error) { return DialURLs(ctx, c, Endpoints(c)) }

// DialURLs is like Dial for the given client URLs. It uses only the certificates of c.
func DialURLs(ctx context.Context, c Config, urls []string) (*Client, error) {
	if _, err := c.tlsConfig(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	type result struct {
		client *Client
		err    error
	}
	results := make(chan result)
	for _, url := range urls {
		go func() {
			client, err := dialVoter(ctx, c, url)
			results <- result{client, err}
		}()
	}
	var first *Client
	errs := []error{ErrNoQuorum}
	for range urls {
		switch r := <-results; {
		case r.err != nil:
			errs = append(errs, r.err)
		case first == nil:
			first = r.client
			cancel()
		default:
			_ = r.client.Close()
		}
	}
	if first == nil {
		return nil, errors.Join(errs...)
	}
	return first, nil
}

// CheckQuorum returns nil if a member at one of the client URLs serves a linearizable read, and otherwise the error of
// DialURLs.
func CheckQuorum(ctx context.Context, c Config, urls []string) error {
	client, err := DialURLs(ctx, c, urls)
	if err == nil {
		_ = client.Close()
	}
	return err
}

func dialVoter(ctx context.Context, c Config, url string) (*Client, error) {
	client, err := newClient(c, url)
	if err != nil {
		return nil, err
	}
	// Unlike client.Get, this fails immediately if the connection is refused.
	_, err = pb.NewKVClient(client.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte(QuorumProbeKey), CountOnly: true})
	if err != nil {
		_ = client.Close()
		return nil, fmt.Errorf("connect to the embedded etcd at %s: %w", url, err)
	}
	return client, nil
}

// newClient creates a client without connecting.
func newClient(c Config, url string) (*Client, error) {
	tlsConfig, err := c.tlsConfig()
	if err != nil {
		return nil, err
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{url}, TLS: tlsConfig, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithNoProxy(), grpc.WithContextDialer(new(hostcache.Dialer).DialTCP)}})
	if err != nil {
		return nil, fmt.Errorf("connect to the embedded etcd at %s: %w", url, err)
	}
	return &Client{Client: client, config: c}, nil
}

// RemoveMember removes a member, which may be running. A running member then stops for good; see IsMarkedRemoved. etcd
// refuses the change if the remaining members would have no quorum; RemoveMember retries for up to 20 s.
//
// A learner that has never started has no name. It is identified by its peer URL instead.
func (c *Client) RemoveMember(ctx context.Context, name string) error {
	return c.RemoveMemberIf(ctx, name, func() error { return nil })
}

// RemoveMemberIf is like RemoveMember, but calls check before each attempt. If check returns an error, RemoveMemberIf
// returns it.
func (c *Client) RemoveMemberIf(ctx context.Context, name string, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	members, err := c.Members(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(members, func(m Member) bool { return m.Name == name || slices.Contains(m.PeerURLs, name) })
	if i < 0 || name == "" {
		return fmt.Errorf("%w: %s", ErrNoSuchMember, name)
	}
	target := members[i]
	remaining := slices.Delete(members, i, i+1).Voters()
	if len(remaining) == 0 {
		return fmt.Errorf("%s is the only voter of the embedded etcd and cannot be removed", name)
	}
	// A member that removes itself stops before it responds.
	other, err := DialURLs(ctx, c.config, remaining.ClientURLs())
	if err != nil {
		return err
	}
	defer func() { _ = other.Close() }()
	if err := other.takeOverRaftLeadership(ctx, target); err != nil {
		return err
	}
	for {
		if err := check(); err != nil {
			return err
		}
		attempt, cancel := context.WithTimeout(ctx, ProposalTimeout)
		_, err := other.MemberRemove(attempt, target.ID)
		cancel()
		if err == nil || errors.Is(err, rpctypes.ErrMemberNotFound) {
			break
		}
		if osproc.Sleep(ctx, changeBackoff) != nil {
			return fmt.Errorf("remove %s from the embedded etcd: %w", name, err)
		}
	}
	_, _ = other.Delete(ctx, WitnessPrefix+target.Name) // a later member of that name corrects the key itself
	return nil
}

// takeOverRaftLeadership makes the client's member the raft leader if from is the leader now. That saves an election.
func (c *Client) takeOverRaftLeadership(ctx context.Context, from Member) error {
	status, err := pb.NewMaintenanceClient(c.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return fmt.Errorf("query the status of %s: %w", c.Endpoints()[0], err)
	}
	if status.Leader != from.ID || len(from.ClientURLs) == 0 {
		return nil
	}
	leader, err := newClient(c.config, from.ClientURLs[0])
	if err != nil {
		return err
	}
	defer func() { _ = leader.Close() }()
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	_, _ = leader.MoveLeader(ctx, status.Header.MemberId) // if it fails, the others elect a leader
	return nil
}

// SaveSnapshot writes a snapshot of all keys to a file, atomically and with mode 0600. PrepareRestore accepts it.
func (c *Client) SaveSnapshot(ctx context.Context, path string) error {
	r, err := c.Snapshot(ctx)
	if err != nil {
		return fmt.Errorf("take a snapshot of the embedded etcd: %w", err)
	}
	defer func() { _ = r.Close() }()
	if err := writeFile(path, r); err != nil {
		return fmt.Errorf("save a snapshot of the embedded etcd: %w", err)
	}
	return nil
}

// ReadKeys returns the cluster's keys, like a read of the store from OpenStore. It is for a client whose certificate is
// not in a file.
func (c *Client) ReadKeys(ctx context.Context) (dcs.Snapshot, error) {
	prefix := c.config.Prefix + "/"
	response, err := c.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return dcs.Snapshot{}, err
	}
	var snapshot dcs.Snapshot
	for _, kv := range response.Kvs {
		item := dcs.Item{Key: strings.TrimPrefix(string(kv.Key), prefix), Value: kv.Value, Version: dcs.Version(kv.ModRevision)}
		if kv.Lease != 0 {
			item.Session = strconv.FormatInt(kv.Lease, 16)
		}
		snapshot.Items = append(snapshot.Items, item)
	}
	return snapshot, nil
}
