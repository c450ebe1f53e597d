package feature

// Dependents lists the replication slots, replication clients and long transactions of a running server, so that a
// planned operation such as a switchover can report what it will interrupt.
type Dependents struct {
	// Slots holds the replication slots, except for temporary ones and those that PostgreSQL synchronizes from another server.
	Slots []DependentSlot `json:"slots,omitempty"`
	// Receivers holds the clients of physical replication: members, standby clusters, pg_receivewal and base backups.
	Receivers []Session `json:"receivers,omitempty"`
	// Transactions holds the client sessions whose transaction has been open for at least 10 seconds, oldest first.
	Transactions []Session `json:"transactions,omitempty"`
}

// DependentSlot is a replication slot in Dependents.
type DependentSlot struct {
	Name     string `json:"name"`
	Database string `json:"database,omitempty"` // empty for a physical slot
	Plugin   string `json:"plugin,omitempty"`   // empty for a physical slot
	Active   bool   `json:"active,omitempty"`
}

// Session is a connection in Dependents. It omits the query, which may contain secrets.
type Session struct {
	PID             int    `json:"pid"`
	User            string `json:"user,omitempty"`
	Database        string `json:"database,omitempty"`
	ApplicationName string `json:"application_name,omitempty"`
	ClientAddr      string `json:"client_addr,omitempty"` // empty for a Unix socket
	Backup          bool   `json:"backup,omitempty"`      // it receives a base backup
	Seconds         int    `json:"seconds,omitempty"`     // the age of its transaction
}
