package history

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCheck(t *testing.T) {
	const x, y = 1, 2
	add := func(key, value int64) Op { return Op{Key: key, Append: value} }
	read := func(key int64, values ...int64) Op { return Op{Key: key, Read: values} }
	// txn lasts for one second.
	txn := func(at time.Duration, outcome Outcome, ops ...Op) Txn {
		return Txn{Invoked: at * time.Second, Completed: (at + 1) * time.Second, Outcome: outcome, Ops: ops}
	}
	lists := func(xs []int64, ys ...int64) State { return State{Lists: map[int64][]int64{x: xs, y: ys}} }
	one := []int64{1}
	transfer := Transfer{ID: 1, From: 0, To: 1, Amount: 5}
	paid := State{Ledger: []Transfer{transfer}, Balances: []int64{-5, 5}}

	for _, c := range []struct {
		name  string
		txns  []Txn
		final State
		want  Kind
	}{
		{"Serial", []Txn{txn(0, Committed, add(x, 1), read(x, 1)), txn(2, Committed, read(x, 1), add(x, 2))}, lists([]int64{1, 2}), ""},
		{"ConcurrentInAnyOrder", []Txn{txn(0, Committed, add(x, 1)), txn(0, Committed, add(x, 2))}, lists([]int64{2, 1}), ""},
		{"UnknownMayApplyLate", []Txn{txn(0, Unknown, add(x, 1)), txn(9, Committed, add(x, 2))}, lists([]int64{2, 1}), ""},
		{"UnknownMayVanish", []Txn{txn(0, Unknown, add(x, 1))}, lists(nil), ""},
		{"ReadDuringWrite", []Txn{txn(0, Committed, add(x, 1)), txn(0, Committed, read(x))}, lists(one), ""},
		{"Lost", []Txn{txn(0, Committed, add(x, 1))}, lists(nil), LostWrite},
		{"AbortedButApplied", []Txn{txn(0, Aborted, add(x, 1))}, lists(one), PhantomWrite},
		{"AppliedTwice", []Txn{txn(0, Committed, add(x, 1))}, lists([]int64{1, 1}), PhantomWrite},
		{"Partial", []Txn{txn(0, Unknown, add(x, 1), add(y, 2))}, lists(one), PartialWrite},
		{"ReadThenLost", []Txn{txn(0, Unknown, add(x, 1)), txn(2, Committed, read(x, 1))}, lists(nil), InvalidRead},
		{"ReadThenReordered", []Txn{txn(0, Committed, add(x, 1)), txn(0, Committed, add(x, 2)), txn(2, Committed, read(x, 2, 1))},
			lists([]int64{1, 2}), InvalidRead},
		{"OwnWriteMissing", []Txn{txn(0, Committed, add(x, 1), read(x))}, lists(one), InvalidRead},
		{"Stale", []Txn{txn(0, Committed, add(x, 1)), txn(2, Committed, read(x))}, lists(one), StaleRead},
		{"AgainstRealTime", []Txn{txn(0, Committed, add(x, 1)), txn(2, Committed, add(x, 2))}, lists([]int64{2, 1}), Cycle},
		{"WriteSkew", []Txn{txn(0, Committed, read(y), add(x, 1)), txn(0, Committed, read(x), add(y, 2))}, lists(one, 2), Cycle},
		{"FracturedRead", []Txn{txn(0, Committed, add(x, 1), add(y, 2)), txn(0, Committed, read(x, 1), read(y))}, lists(one, 2), Cycle},
		{"Transfer", []Txn{{Outcome: Committed, Transfer: &transfer}, {Outcome: Committed, Balances: []int64{-5, 5}}}, paid, ""},
		{"LostTransfer", []Txn{{Outcome: Committed, Transfer: &transfer}}, State{Balances: []int64{0, 0}}, LostWrite},
		{"AbortedTransfer", []Txn{{Outcome: Aborted, Transfer: &transfer}}, paid, PhantomWrite},
		{"WrongTotal", []Txn{{Outcome: Committed, Balances: []int64{-5, 0}}}, State{}, WrongBalance},
		{"BalancesWithoutLedger", nil, State{Balances: []int64{-5, 5}}, WrongBalance},
	} {
		t.Run(c.name, func(t *testing.T) {
			anomalies := Check(c.txns, c.final).Anomalies
			if c.want == "" {
				require.Empty(t, anomalies)
				return
			}
			require.Len(t, anomalies, 1)
			require.Equal(t, c.want, anomalies[0].Kind, anomalies[0].Detail)
		})
	}
}
