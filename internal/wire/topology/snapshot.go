// Package topology defines how members describe a cluster to proxies, and how a proxy combines their descriptions.
//
// Every data member serves GET /topology, a stream of [Snapshot] values. A proxy streams from all members and passes the
// snapshots to a [View]. No member is trusted to be up to date: a former leader may claim to be the primary until its lease
// expires. Each snapshot therefore names the [Term] in which it was made, and only the newest term counts.
//
// The package performs no I/O of its own and reads no clock.
package topology

import (
	"math"
	"slices"
	"strconv"
)

// Snapshot is what one member knows about itself and the cluster.
type Snapshot struct {
	Scope string `json:"scope"`
	// Term is the newest leadership that the member knows. It is zero if the member knows none.
	Term Term `json:"term"`
	// Self is the member that made the snapshot.
	Self Member `json:"self"`
	// Others lists the other data members as the DCS describes them, which may be out of date. A member has the role primary
	// only if it is the leader in Term and has been promoted.
	Others []Member `json:"others,omitempty"`
	// CACertificates holds the certificate authorities that the member trusts, in PEM format. Only holders of a proxy token
	// receive it.
	CACertificates string `json:"ca_certificates,omitempty"`
	// Cutover is not empty while the member announces a planned stop of its primary. Only the stream of a proxy that has a pool
	// receives it. The proxy sends it back once its pool is paused.
	Cutover string `json:"cutover,omitempty"`
	// Preparation is like Cutover, for the step before it: the proxy disconnects its idle sessions while the primary still serves.
	Preparation string `json:"preparation,omitempty"`
	// Candidate is the member that will take over after the Preparation. It is empty before a restart or an upgrade.
	Candidate string `json:"candidate,omitempty"`
}

// Member describes a data member.
type Member struct {
	Name string `json:"name"`
	// URL is the scheme, host and port of the REST API.
	URL string `json:"url,omitempty"`
	// Address is the host and port of PostgreSQL.
	Address string `json:"address,omitempty"`
	Site    string `json:"site,omitempty"`
	// Role is primary, promoting or standby. It is empty if the server serves no clients.
	Role Role `json:"role,omitempty"`
	// Lag is how many bytes of the primary's WAL a standby has not replayed. It is the largest int64 if that is unknown.
	Lag int64 `json:"lag,omitempty"`
	// Impaired reports that new sessions should go to another standby if there is one, because this one has almost no free
	// connections, blocks new sessions, or has stalled replay. Only the standby itself reports it.
	Impaired bool `json:"impaired,omitempty"`
}

// UnknownLag is the lag of a standby that cannot know the primary's position. It exceeds every limit.
const UnknownLag = math.MaxInt64

// Role says which clients a member's server can serve.
type Role string

// Roles.
const (
	RoleNone      Role = ""
	RolePrimary   Role = "primary"   // holds the lease, and accepts connections and writes
	RolePromoting Role = "promoting" // holds the lease, but is still in recovery
	RoleStandby   Role = "standby"   // may serve reads
)

// Term is one leadership, from the acquisition of the lease until the next acquisition.
type Term struct {
	// Incarnations holds the IDs of the cluster's latest incarnations, oldest first. Epochs are comparable only within one.
	Incarnations []string `json:"incarnations,omitempty"`
	Epoch        uint64   `json:"epoch,omitempty"`
	// Leader is the holder of the lease. It is empty once the lease has been released.
	Leader string `json:"leader,omitempty"`
}

func (t Term) incarnation() string {
	if len(t.Incarnations) == 0 {
		return ""
	}
	return t.Incarnations[len(t.Incarnations)-1]
}

// IsZero reports whether t is no term.
func (t Term) IsZero() bool { return t.Epoch == 0 }

// ID identifies the term, whether or not the lease has been released. It is empty for the zero Term.
func (t Term) ID() string {
	if t.IsZero() {
		return ""
	}
	return t.incarnation() + "/" + strconv.FormatUint(t.Epoch, 10)
}

// Equal reports whether t and o are the same state of the same term.
func (t Term) Equal(o Term) bool { return t.ID() == o.ID() && t.Leader == o.Leader }

// Supersedes reports whether t comes after o. It orders terms as lease.Revision does. Of the terms of two unrelated clusters,
// neither supersedes the other.
func (t Term) Supersedes(o Term) bool {
	switch {
	case t.IsZero() || o.IsZero():
		return !t.IsZero()
	case t.incarnation() != o.incarnation():
		return slices.Contains(t.Incarnations, o.incarnation())
	case t.Epoch != o.Epoch:
		return t.Epoch > o.Epoch
	}
	return t.Leader == "" && o.Leader != ""
}

func (s Snapshot) other(name string) Member {
	if i := slices.IndexFunc(s.Others, func(m Member) bool { return m.Name == name }); i >= 0 {
		return s.Others[i]
	}
	return Member{}
}
