//go:build linux

package embedded

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/pgregent/pgregent/internal/security/pki"
)

const (
	// lookupTimeout limits the lookup of one certificate.
	lookupTimeout = time.Second
	// dataMemberWait is how long after the start of a lookup the requests of a data member wait for its result.
	dataMemberWait = 200 * time.Millisecond
	// resultLifetime is how long the result for a data member applies.
	resultLifetime = 2 * time.Second
)

// Revocations tells which certificates of members have lost their Admission, for servers other than etcd. It is safe for
// concurrent use.
//
// Data members need each other's REST API most while the DCS is down: for failsafe mode, and to compare WAL positions. Their
// certificates therefore count as revoked only if a quorum has just confirmed that, and their requests hardly wait. Accepting one
// wrongly gives away nothing, because a data member has the CA's key. Nothing depends on the requests of a witness, so for it the
// local copy of the DCS is enough, or else the last result.
type Revocations struct {
	config Config

	mu      sync.Mutex
	lookups map[credential]*lookup // Only the CA can issue certificates, so there are few.
}

type credential struct{ name, id string }

// lookup is the state of one credential.
type lookup struct {
	revoked    bool
	finishedAt time.Time
	startedAt  time.Time
	running    chan struct{} // nil unless a lookup is in progress; closed at its end
}

// NewRevocations returns the Revocations of the cluster to which the member c belongs. It does no I/O.
func NewRevocations(c Config) *Revocations {
	return &Revocations{config: c, lookups: map[credential]*lookup{}}
}

// IsRevoked reports whether the holder of a verified certificate is known not to be a member. It takes at most 200 ms for a data
// member, and a second for a witness.
func (r *Revocations) IsRevoked(id pki.Identity) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	key := credential{id.Name, id.ID}
	if r.lookups[key] == nil {
		r.lookups[key] = &lookup{}
	}
	l := r.lookups[key]
	isRecent := func() bool { return time.Since(l.finishedAt) < resultLifetime }
	wait := lookupTimeout
	if !id.Witness {
		if isRecent() && !l.revoked { // A revoked one may have rejoined.
			return false
		}
		wait = dataMemberWait
	}
	if l.running == nil {
		l.running, l.startedAt = make(chan struct{}), time.Now()
		go r.lookUp(id, l)
	}
	finished, timeout := l.running, time.After(wait-time.Since(l.startedAt))
	r.mu.Unlock()
	select {
	case <-finished:
	case <-timeout:
	}
	r.mu.Lock()
	return l.revoked && (id.Witness || isRecent())
}

// lookUp updates l. Like etcd's access control, it accepts a certificate by the local copy, which may lack a recent admission.
func (r *Revocations) lookUp(id pki.Identity, l *lookup) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	admitted, err := r.isAdmittedLocally(ctx, id)
	if err == nil && id.Witness { // This applies while a quorum is being asked, and if there is none.
		r.mu.Lock()
		l.revoked = !admitted
		r.mu.Unlock()
	}
	if !admitted {
		admitted, err = r.isAdmittedByQuorum(ctx, id)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		l.revoked = !admitted
	} else if !id.Witness {
		l.revoked = false
	}
	close(l.running)
	l.running, l.finishedAt = nil, time.Now()
}

func (r *Revocations) isAdmittedLocally(ctx context.Context, id pki.Identity) (bool, error) {
	// The first member of a new or restored cluster serves requests before it has published its admission.
	if own, ok := r.config.Identity(); ok && own.Name == id.Name && own.ID == id.ID {
		return true, nil
	}
	client, err := newClient(r.config, r.config.ClientURL())
	if err != nil {
		return false, err
	}
	defer func() { _ = client.Close() }()
	return client.isAdmitted(ctx, id, true)
}

func (r *Revocations) isAdmittedByQuorum(ctx context.Context, id pki.Identity) (bool, error) {
	client, err := Dial(ctx, r.config)
	if err != nil {
		return false, err
	}
	defer func() { _ = client.Close() }()
	return client.isAdmitted(ctx, id, false)
}

// isAdmitted reports whether a certificate is that of a member, or of a machine that is joining. Unlike the methods of clientv3,
// it fails immediately if the connection is refused.
func (c *Client) isAdmitted(ctx context.Context, id pki.Identity, allowStale bool) (bool, error) {
	conn := c.ActiveConnection()
	stored, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(AdmissionPrefix + id.Name), Serializable: allowStale})
	if err != nil || len(stored.Kvs) == 0 {
		return false, err
	}
	var admission Admission
	if err := json.Unmarshal(stored.Kvs[0].Value, &admission); err != nil || admission.Credential != id.ID {
		return false, err
	}
	if admission.MemberID == 0 {
		return true, nil
	}
	list, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: !allowStale})
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return m.ID == admission.MemberID }), nil
}
