// Package sessionstate reads the state of a PostgreSQL session between two transactions, and recreates it on another backend.
//
// The backend itself reports most of its state. Custom settings such as app.tenant are in no catalog, and can be read only by name. A
// [Scanner] therefore collects names from the session's statements, and a [Reader] adds those in the database's functions, rules and
// policies. Both also look for signs of state that nothing can read, and err on the side of finding an [Obstacle].
//
// A move loses only state whose loss yields nothing but an error: currval, lastval, temporary replication slots, a backup in progress, and an
// unnamed statement that the caller has not kept. The values that a sequence has cached become a gap, as after any disconnection.
package sessionstate

// An Obstacle is the reason why a session cannot be moved.
type Obstacle string

func (o Obstacle) Error() string { return string(o) }

// The obstacles.
const (
	// A notification that is sent between the cutover and a new LISTEN would be lost silently.
	Listening Obstacle = "LISTEN"
	// Another session could acquire the lock on the new primary first.
	AdvisoryLock     Obstacle = "advisory lock"
	TemporaryObjects Obstacle = "temporary objects"
	HeldCursor       Obstacle = "cursor WITH HOLD"
	ComputedSetting  Obstacle = "setting with a computed name"
	RandomSeed       Obstacle = "random seed"
	Library          Obstacle = "loaded library"
	Language         Obstacle = "procedural language"
	Replication      Obstacle = "replication"
	// PostgreSQL keeps only the whole query string of a PREPARE, and its other statements must not run again.
	CompoundPrepare Obstacle = "PREPARE among other statements"
	// It may become valid again, for example when its table is created again. Drivers prepare their own statements again after an error, but
	// nobody would repeat a PREPARE.
	InvalidPrepare Obstacle = "PREPARE that is invalid at present"
	// PostgreSQL shows only six digits of a real number.
	RoundedSetting Obstacle = "setting with six or more digits"
	// A new backend would get it, and the session's own value cannot be restored.
	NewDefault    Obstacle = "new default of the role or database"
	OtherDatabase Obstacle = "database that was replaced"
	Unreadable    Obstacle = "unreadable state"
)
