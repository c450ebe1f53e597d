package fence

import (
	"encoding/json"
	"os"
)

// Program is a program that the guard starts.
type Program struct {
	Args []string `json:"args,omitempty"` // the executable and its arguments
	Env  []string `json:"env,omitempty"`  // added to the guard's environment; not passed to PostgreSQL
	Dir  string   `json:"dir,omitempty"`  // working directory; default: /
}

// Ended describes an epoch that the guard closed while no agent was connected to release the lease. No write of that
// epoch can ever be acknowledged again.
type Ended struct {
	Nonce string `json:"nonce"` // the guard's
	Epoch uint64 `json:"epoch"`
	Proof Proof  `json:"proof"`
}

// endedEnv is the environment variable that passes Ended to Options.Release.
const endedEnv = "PGREGENT_ENDED_EPOCH"

// EndedEpoch returns the epoch whose lease must be released, if the guard started this process as Options.Release.
// Otherwise ok is false. The program should open the DCS and pass the epoch to ha.Release.
func EndedEpoch() (e Ended, ok bool) {
	err := json.Unmarshal([]byte(os.Getenv(endedEnv)), &e)
	return e, err == nil && e.Epoch != 0
}
