package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
	"github.com/pgregent/pgregent/postgres/backup"
)

// restoreRequestTimeout limits a request about a restore in place, for which the leader may have to search the archived WAL.
const restoreRequestTimeout = time.Hour

// InPlaceOptions configures [Client.StageRestore].
type InPlaceOptions struct {
	Target RestoreTarget
	// Undo selects the end of the branch that the latest restore in place has abandoned. Target must then be zero.
	Undo     bool
	Progress ProgressFunc
}

// InPlacePlan describes a restore in place, and what it costs.
type InPlacePlan struct {
	// ID identifies the restore for [Client.ConfirmRestore]. It is empty if the restore has not been requested.
	ID string `json:"id,omitempty"`
	// Target describes the point to which the cluster returns, for people.
	Target string `json:"target"`
	// Recovery names the backup. Each member needs free space of its Size.
	Recovery backup.Recovery `json:"recovery"`
	// DiscardedCommits counts the commits that the restore discards, from FirstDiscardedAt to LastDiscardedAt. Any later commit
	// is discarded too.
	// The count includes pgregent's own commits, such as those that set passwords or mark the WAL.
	DiscardedCommits int64     `json:"discarded_commits"`
	FirstDiscardedAt time.Time `json:"first_discarded_at,omitzero"`
	LastDiscardedAt  time.Time `json:"last_discarded_at,omitzero"`
	// Warnings name the slots and replication clients that the restore breaks, and the members that do not take part.
	// They include [backup.Recovery.Warning].
	Warnings []string `json:"warnings,omitempty"`
	// WithheldSlots names the permanent logical slots. After the restore, each is created again only once its definition has
	// the confirmed_restore that the problem slot_withheld names.
	WithheldSlots []string `json:"withheld_slots,omitempty"`
	// ConnString is a libpq connection string of the leader's read-only copy, without a user or a password. The roles and
	// passwords are those of the target. It is empty until the copy is staged.
	ConnString string `json:"conn_string,omitempty"`
}

// PlanRestore returns what a restore in place would discard. It needs the admin role. The leader archives its WAL, and nothing
// else changes. The error wraps [ErrRejected] if the target cannot be restored or the state of the cluster does not allow it.
func (c *Client) PlanRestore(ctx context.Context, o InPlaceOptions) (InPlacePlan, error) {
	q, err := c.restoreRequest(ctx, o)
	if err != nil {
		return InPlacePlan{}, err
	}
	q.DryRun = true
	return c.requestRestore(ctx, q)
}

// StageRestore begins a restore in place: every member recovers a copy while the primary keeps serving. It returns when the
// copies are ready. Nothing is discarded until [Client.ConfirmRestore], and the copies remain until then or
// [Client.CancelRestore]. It needs the admin role, and only ctx limits the wait.
//
// The errors are those of [Client.PlanRestore]. The error wraps [ErrFailed] if the leader's copy fails or the leader changes.
func (c *Client) StageRestore(ctx context.Context, o InPlaceOptions) (InPlacePlan, error) {
	q, err := c.restoreRequest(ctx, o)
	if err != nil {
		return InPlacePlan{}, err
	}
	accepted, err := c.requestRestore(ctx, q)
	if err != nil {
		return InPlacePlan{}, err
	}
	return c.awaitStagedRestore(ctx, accepted.ID, o.Progress)
}

// AwaitStagedRestore continues an interrupted [Client.StageRestore]. The error wraps [ErrRejected] unless a restore is being
// staged or awaits its confirmation.
func (c *Client) AwaitStagedRestore(ctx context.Context, progress ProgressFunc) (InPlacePlan, error) {
	s, err := c.readStateUnlessMoved(ctx)
	if err != nil {
		return InPlacePlan{}, err
	}
	if s.Restore.State != cluster.RestoreStaging {
		return InPlacePlan{}, newError(ErrRejected, "no restore in place awaits a confirmation")
	}
	return c.awaitStagedRestore(ctx, s.Restore.ID, progress)
}

func (c *Client) awaitStagedRestore(ctx context.Context, id string, progress ProgressFunc) (InPlacePlan, error) {
	ctx, release := c.withCancelOnClose(ctx)
	defer release()
	s, err := ops.AwaitRestore(ctx, opsCluster{c}, id, progress.reportStep, ops.IsRestoreStaged)
	if err != nil {
		return InPlacePlan{}, err
	}
	// Safety: the DCS can be forged, so what the operator confirms or connects to must come from the leader. It refuses an ID
	// that is not in the protected settings.
	plan, err := c.requestRestore(ctx, api.RestoreRequest{Confirm: id, DryRun: true})
	if err != nil {
		return InPlacePlan{}, err
	}
	included := ops.MembersWithCopies(s.Cluster)
	for _, m := range s.Members {
		if !slices.Contains(included, m.Name) {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("member %q has no copy, and is rewound or cloned after the cutover; "+
				"its log says why", m.Name))
		}
	}
	return plan, nil
}

// ConfirmRestore replaces the cluster's data with the staged copies, and returns when the members that had one run on the new
// timeline. id is that of the plan. The cluster accepts no writes for some seconds. It needs the admin role, and only ctx
// limits the wait.
//
// The error wraps [ErrFailed] if the restore was abandoned. The cluster then still has all of its data.
func (c *Client) ConfirmRestore(ctx context.Context, id string, progress ProgressFunc) error {
	ctx, release := c.withCancelOnClose(ctx)
	defer release()
	if id == "" {
		return newError(ErrInvalid, "the ID of the restore is empty; pass that of its plan")
	}
	if _, err := c.requestRestore(ctx, api.RestoreRequest{Confirm: id}); err != nil {
		return err
	}
	_, err := ops.AwaitRestore(ctx, opsCluster{c}, id, progress.reportStep, func(cluster.Cluster) bool { return false })
	return err
}

// CancelRestore abandons the restore in place that is in progress, after which the members remove their copies. It needs the
// admin role. The error wraps [ErrRejected] if there is none or it has passed its commit point.
func (c *Client) CancelRestore(ctx context.Context) error {
	s, err := c.readStateUnlessMoved(ctx)
	if err == nil {
		_, err = c.callAnyMember(ctx, c.pgregentRecipients(s.Cluster), http.MethodDelete, api.RestorePath, nil, nil)
	}
	return err
}

// DescribeRestore says what a restore in place is doing or waiting for, in one line for people. It returns "" if none is in
// progress.
func (s Status) DescribeRestore() string { return ops.DescribeRestore(s.opsState().Cluster) }

// restoreRequest returns the request for o, whose target has neither a relative time nor a table.
func (c *Client) restoreRequest(ctx context.Context, o InPlaceOptions) (api.RestoreRequest, error) {
	q := api.RestoreRequest{Target: o.Target.Target, Undo: o.Undo}
	if err := o.Target.Validate(); err != nil {
		return q, err
	}
	if o.Target.Ago != 0 || o.Target.BeforeDrop != "" {
		_, recovery, err := c.resolveRestoreTarget(ctx, o.Target, "", o.Progress)
		if err != nil {
			return q, err
		}
		q.Target = recovery.Target
	}
	return q, q.Validate()
}

func (c *Client) requestRestore(ctx context.Context, q api.RestoreRequest) (plan InPlacePlan, err error) {
	s, err := c.readStateUnlessMoved(ctx)
	if err != nil {
		return plan, err
	}
	leader, ok := s.Member(s.Leader.Name)
	if !ok || leader.RunsPatroni() {
		return plan, newError(ErrRejected, "a restore in place needs a leader that runs pgregent")
	}
	r, err := c.callMember(ctx, leader, http.MethodPost, api.RestorePath, q, restoreRequestTimeout)
	if err == nil {
		err = r.err()
	}
	if err != nil {
		return plan, err
	}
	if err := json.Unmarshal([]byte(r.text), &plan); err != nil {
		return plan, newError(ErrOutcomeUnknown, "the response of %s is invalid: %w", leader.Name, err)
	}
	return plan, nil
}
