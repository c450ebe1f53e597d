//go:build linux

package embedded

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// DataMemberNames returns the sorted names of all members that can have data: the etcd members other than witnesses, and the
// machines that are admitted but still joining, whose agents already use the DCS. It needs a quorum.
func DataMemberNames(ctx context.Context, c Config) ([]string, error) {
	client, err := Dial(ctx, c)
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }()

	// The members and the admissions cannot be read atomically. Listing the members twice covers both a member that begins
	// to replace its etcd member meanwhile and one that finishes joining.
	before, err := client.Members(ctx)
	if err != nil {
		return nil, err
	}
	names, err := client.admittedNotJoinedNames(ctx)
	if err != nil {
		return nil, err
	}
	after, err := client.Members(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range slices.Concat(before, after) {
		if m.Name != "" && !m.Witness {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// admittedNotJoinedNames returns the names whose Admission is not tied to an etcd member yet.
func (c *Client) admittedNotJoinedNames(ctx context.Context) (names []string, err error) {
	r, err := c.Get(ctx, AdmissionPrefix, clientv3.WithPrefix())
	if err != nil {
		return nil, fmt.Errorf("list the members admitted to the embedded etcd: %w", err)
	}
	for _, kv := range r.Kvs {
		var admission Admission
		if json.Unmarshal(kv.Value, &admission) != nil || admission.MemberID == 0 {
			names = append(names, strings.TrimPrefix(string(kv.Key), AdmissionPrefix))
		}
	}
	return names, nil
}
