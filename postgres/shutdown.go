package postgres

// ShutdownPlan tells ExpediteShutdown which WAL senders it may disconnect. A WAL sender that is in neither list must have
// connected after the lists were made. It could belong to the candidate of a switchover, so it stays connected.
type ShutdownPlan struct {
	// Expendable lists the WAL senders that are disconnected if they delay the shutdown checkpoint.
	Expendable []Walsender
	// Protected lists the WAL senders that are never disconnected.
	Protected []Walsender
	// OnProgress, if not nil, is to be called whenever the shutdown is seen to advance, for example because its checkpoint
	// writes buffers. Without such calls, a slow shutdown counts as stalled and is forced. It does not block, and may be
	// called from any goroutine.
	OnProgress func()
}
