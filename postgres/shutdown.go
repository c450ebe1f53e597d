package postgres

// Shutdown tells ExpediteShutdown which WAL senders it may disconnect. A WAL sender that is in neither list
// connected after the lists were made. It could belong to the candidate of a switchover, so it stays connected.
type Shutdown struct {
	// Expendable are disconnected if they delay the shutdown checkpoint.
	Expendable []Walsender
	// Protected are never disconnected.
	Protected []Walsender
}
