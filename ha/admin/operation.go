package admin

import (
	"time"

	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// Operation is the record of an operation that takes several steps. It remains in the DCS until the next operation of
// its kind replaces it.
type Operation struct {
	ID          string // unique among the cluster's operations of this kind
	Kind        OperationKind
	Author      string // who requested it; may be empty
	RequestedAt time.Time
	// State is "running", "done", "failed" or "canceled", or a phase that is specific to the kind, such as "cutover".
	State  string
	Active bool     // the operation is scheduled or in progress
	Errors []string // why it has failed
}

// OperationKind is the kind of an [Operation].
type OperationKind string

// Kinds of operations.
const (
	KindRollingRestart OperationKind = "rolling_restart"
	KindUpgrade        OperationKind = "upgrade"
	KindRestore        OperationKind = "restore"
	KindMemberRemoval  OperationKind = "member_removal"
	KindDCSMove        OperationKind = "dcs_move"
	KindDCSRecovery    OperationKind = "dcs_recovery"
)

func newOperation(o cluster.Operation) Operation {
	return Operation{ID: o.ID, Kind: OperationKind(o.Kind), Author: o.Author, RequestedAt: o.RequestedAt,
		State: string(o.State), Active: o.Active(), Errors: o.Errors}
}
