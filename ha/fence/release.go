package fence

import (
	"encoding/json"
	"fmt"
	"os"
)

// Program is a program that the guard starts.
type Program struct {
	Args []string `json:"args,omitempty"` // the executable and its arguments
	Env  []string `json:"env,omitempty"`  // added to the guard's environment; not passed to PostgreSQL
	Dir  string   `json:"dir,omitempty"`  // working directory; default: /
}

// Self returns the running program with its current arguments, environment and working directory, for use as
// Options.Release. The program must then check [ClosedEpochFromEnv] before it starts a node.
func Self() (Program, error) {
	executable, err := os.Executable()
	if err != nil {
		return Program{}, fmt.Errorf("fence: find the executable of this process: %w", err)
	}
	dir, err := os.Getwd()
	if err != nil {
		return Program{}, fmt.Errorf("fence: find the working directory of this process: %w", err)
	}
	return Program{Args: append([]string{executable}, os.Args[1:]...), Env: os.Environ(), Dir: dir}, nil
}

// ClosedEpoch describes an epoch that the guard closed while no agent was connected to release the lease. No write of that
// epoch can ever be acknowledged again.
type ClosedEpoch struct {
	Nonce string `json:"nonce"` // the random ID of the guard, as in the lease record
	Epoch uint64 `json:"epoch"`
	Proof string `json:"proof"` // the guard's evidence, which is recorded in the released lease
}

// closedEpochEnv is the environment variable that passes a ClosedEpoch to Options.Release.
const closedEpochEnv = "PGREGENT_CLOSED_EPOCH"

// ClosedEpochFromEnv returns the epoch whose lease must be released, if the guard started this process as Options.Release.
// Otherwise ok is false. The program should open the DCS and pass the epoch to ha.ReleaseLease.
func ClosedEpochFromEnv() (e ClosedEpoch, ok bool) {
	err := json.Unmarshal([]byte(os.Getenv(closedEpochEnv)), &e)
	return e, err == nil && e.Epoch != 0
}
