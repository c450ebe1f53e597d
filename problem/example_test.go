package problem_test

import (
	"fmt"

	"github.com/pgregent/pgregent/problem"
)

func ExampleMerge() {
	details := []problem.Problem{{Code: "disk_full", Cause: "/wal is full", Remedy: "free disk space"}}
	texts := []string{"/wal is full; free disk space", "archiving fails"}
	for _, p := range problem.Merge(details, texts) {
		fmt.Printf("%s: %s\n", p.Code, p.Cause)
	}
	// Output:
	// disk_full: /wal is full
	// unclassified: archiving fails
}
