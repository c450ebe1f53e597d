// Command pgregent-guard is the guard as a program of its own, smaller in memory than a re-executed daemon. The daemon
// starts it; it is not run manually.
package main

import (
	"fmt"
	"os"

	"github.com/pgregent/pgregent/ha/fence"
)

func main() {
	fence.Main()
	fmt.Fprintln(os.Stderr, "pgregent-guard is started by pgregent and cannot be run directly")
	os.Exit(2)
}
