package feature

import "context"

// LogicalReplication protects the consumers of logical slots, and the server's own subscriptions.
type LogicalReplication interface {
	// BlockSlots puts a placeholder (postgres.Slot.IsPlaceholder) in the place of each named logical slot, and keeps the slot
	// under the name slotname.Held if there is room. On a standby it records the names durably, and keeps consumers from reading
	// or creating those slots. The first BlockSlots or SyncSlots after the promotion then blocks them, unless the server has followed
	// a leader in between.
	BlockSlots(ctx context.Context, names []string) error
	// StoredLogicalSlots returns the names of the logical slots in the data directory of a stopped server.
	StoredLogicalSlots() ([]string, error)
	// SynchronizeSubscriptions sets synchronous_commit to on for the primary's subscriptions that have the default, off. It
	// opens a session only if there is a reason to, so it can be called after every observation. Calls must not overlap.
	SynchronizeSubscriptions(ctx context.Context) error
}
