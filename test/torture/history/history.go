// Package history describes what the clients of a database have observed, and checks it for anomalies. It imports only the standard
// library, and knows nothing of pgregent.
//
// The list workload follows Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations" (VLDB 2020).
// Transactions append unique values to lists and read whole lists, so each list reveals the order of its writes.
package history

import (
	"fmt"
	"time"
)

// Outcome is what a client knows about a transaction.
type Outcome string

// Outcomes.
const (
	Committed Outcome = "committed"
	Aborted   Outcome = "aborted"
	Unknown   Outcome = "unknown"
)

// Txn is one transaction. Exactly one of Ops, Transfer and Balances is set, unless it was aborted.
type Txn struct {
	Client int `json:"client"`
	// Invoked and Completed are measured on one monotonic clock for all clients.
	Invoked   time.Duration `json:"invoked"`
	Completed time.Duration `json:"completed"`
	Outcome   Outcome       `json:"outcome"`
	Error     string        `json:"error,omitempty"`

	Ops      []Op      `json:"ops,omitempty"`
	Transfer *Transfer `json:"transfer,omitempty"`
	Balances []int64   `json:"balances,omitempty"` // of all accounts
}

// Op appends to a list or reads it.
type Op struct {
	Key    int64   `json:"key"`
	Append int64   `json:"append,omitempty"` // unique in the history; zero for a read
	Read   []int64 `json:"read,omitempty"`
}

// Transfer moves money between two accounts and adds itself to a ledger.
type Transfer struct {
	ID     int64 `json:"id"`
	From   int   `json:"from"`
	To     int   `json:"to"`
	Amount int64 `json:"amount"`
}

// Writes reports whether t modifies the database.
func (t Txn) Writes() bool {
	for _, op := range t.Ops {
		if op.Append != 0 {
			return true
		}
	}
	return t.Transfer != nil
}

func (t Txn) String() string {
	return fmt.Sprintf("the transaction of client %d at %.3f s", t.Client, t.Invoked.Seconds())
}

// State is the content of the database after all clients have stopped. Every account began with a balance of zero.
type State struct {
	Lists    map[int64][]int64
	Ledger   []Transfer
	Balances []int64
}

// Kind is a kind of anomaly.
type Kind string

// Kinds of anomalies.
const (
	LostWrite    Kind = "lost write"    // a committed write is missing
	PhantomWrite Kind = "phantom write" // a write was never attempted, was aborted, or was applied twice
	PartialWrite Kind = "partial write" // only some writes of a transaction were applied
	InvalidRead  Kind = "invalid read"  // a read shows writes that were later lost or reordered
	StaleRead    Kind = "stale read"    // a read misses a write that was acknowledged before it began
	Cycle        Kind = "cycle"         // no serial order agrees with the reads and with real time
	WrongBalance Kind = "wrong balance" // money was created or destroyed
)

// Anomaly is an observation that a strictly serializable database cannot produce.
type Anomaly struct {
	Kind   Kind
	Detail string
}

// Result is the outcome of Check.
type Result struct {
	Anomalies []Anomaly
}

func (r *Result) report(kind Kind, format string, args ...any) {
	r.Anomalies = append(r.Anomalies, Anomaly{kind, fmt.Sprintf(format, args...)})
}

// Check checks that a history is strictly serializable and ends in the final state.
func Check(txns []Txn, final State) Result {
	var r Result
	checkLists(&r, txns, final.Lists)
	checkBank(&r, txns, final)
	return r
}
