package durable

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/syncrep"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// votesWatch continuously checks that a commit acknowledged now would survive any promotion that the sync key allows.
type votesWatch struct {
	f       *testbed
	first   uint64         // initial version of the sync key
	samples int            // consistent samples of the key and synchronous_standby_names
	unsafe  map[string]int // violations, by the leader's daemon and cause
}

func (f *testbed) watchVotes() *votesWatch {
	f.t.Helper()
	w := &votesWatch{f: f, unsafe: map[string]int{}}
	w.first = w.keyHistory()[0].Version
	f.load.poll(20*time.Millisecond, w.sample)
	return w
}

// keyHistory returns all versions of the sync key, oldest first.
func (w *votesWatch) keyHistory() []rig.Key {
	w.f.t.Helper()
	all, err := rig.KeyHistory(w.f.c.Store, "sync")
	require.NoError(w.f.t, err)
	slices.Reverse(all)
	return all
}

// sample compares the sync key with synchronous_standby_names, unless the key changed during the query.
func (w *votesWatch) sample(conn *pgconn.PgConn) error {
	key, err := w.f.c.Store.Get("sync")
	if err != nil {
		return nil // judge checks the key's history
	}
	results, err := conn.Exec(w.f.load.hard, "show synchronous_standby_names").ReadAll()
	if err != nil {
		return err
	}
	after, err := w.f.c.Store.Get("sync")
	if err != nil || after.Version != key.Version {
		return nil
	}
	w.samples++
	names := string(results[0].Rows[0][0])
	votes, err := parseVotes(key.Value)
	if err != nil || names == "*" && len(votes.Voters) == 0 { // any standby may acknowledge, and none may be promoted
		return nil
	}
	acks, err := syncrep.ParseAcks(names)
	for _, n := range w.f.c.Nodes {
		if n.PGPort == int(port(conn)) {
			if err = errors.Join(err, syncrep.State{Acks: acks, Votes: votes}.CheckSafe(n.Name)); err != nil {
				w.unsafe[fmt.Sprintf("%s (%s) is the leader, %s, synchronous_standby_names = '%s': %v", n.Name, runs(n),
					key.Value, names, err)]++
			}
		}
	}
	return nil
}

// check checks the recorded history. Call it after the load has stopped.
func (w *votesWatch) check() {
	t, all := w.f.t, w.keyHistory()
	require.Equal(t, w.first, all[0].Version, "the sync key was deleted")
	for _, key := range all {
		v, err := parseVotes(key.Value)
		require.NoError(t, err)
		require.True(t, w.f.standbys > 1 || v.Quorum == 0, key.Value)
		for _, name := range append(slices.Clone(v.Voters), v.Leader) {
			member := func(n *rig.Node) bool { return n.Name == name }
			require.True(t, slices.ContainsFunc(w.f.c.Nodes, member), key.Value)
		}
	}
	t.Logf("%d versions of the sync key, all valid; %d comparisons with synchronous_standby_names", len(all), w.samples)
	require.Greater(t, w.samples, 100)
	for _, what := range slices.Sorted(maps.Keys(w.unsafe)) {
		t.Logf("%d times: %s", w.unsafe[what], what)
		require.Contains(t, what, "(Patroni) is the leader", "pgregent must never publish an unsafe sync state")
	}
}

// parseVotes parses the sync key. It accepts only Patroni's fields and, in a key without standbys, pgregent's had_standby, which
// Patroni's SyncState.from_node ignores.
func parseVotes(value string) (v syncrep.Votes, err error) {
	var key struct {
		Leader     *string `json:"leader"`
		Quorum     *int    `json:"quorum"`
		Standbys   *string `json:"sync_standby"`
		HadStandby bool    `json:"had_standby"`
	}
	decoder := json.NewDecoder(strings.NewReader(value))
	decoder.DisallowUnknownFields()
	if err = decoder.Decode(&key); err != nil {
		return v, fmt.Errorf("%s: %w", value, err)
	}
	if key.Leader == nil || *key.Leader == "" || key.Quorum == nil {
		return v, fmt.Errorf("%s: leader or quorum is missing", value)
	}
	v.Leader, v.Quorum = *key.Leader, *key.Quorum
	if key.Standbys != nil {
		if key.HadStandby {
			return v, fmt.Errorf("%s: had_standby is set although there are standbys", value)
		}
		names := strings.Split(*key.Standbys, ",")
		v.Voters = syncrep.NewNames(names...)
		if !slices.Equal(names, v.Voters) || v.Voters.Has("") || v.Voters.Has(v.Leader) {
			return v, fmt.Errorf("%s: the standbys are unsorted or include the leader", value)
		}
	}
	if v.Quorum < 0 || v.Quorum > len(v.Voters) {
		return v, fmt.Errorf("%s: the quorum exceeds the number of standbys", value)
	}
	return v, nil
}
