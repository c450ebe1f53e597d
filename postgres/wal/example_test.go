package wal_test

import (
	"fmt"
	"log"

	"github.com/pgregent/pgregent/postgres/wal"
)

// Timeline 2 forked from timeline 1 at 0/3000000. A former primary whose WAL extends beyond that point has diverged.
func Example() {
	history, err := wal.ParseHistory(2, []byte("1\t0/3000000\tno recovery target specified\n"))
	if err != nil {
		log.Fatal(err)
	}
	for _, text := range []string{"0/2FFFF00", "0/3000100"} {
		lsn, err := wal.ParseLSN(text)
		if err != nil {
			log.Fatal(err)
		}
		position := wal.Position{Timeline: 1, LSN: lsn}
		fmt.Println(position, "can follow:", history.Contains(position))
	}
	// Output:
	// 1@0/2FFFF00 can follow: true
	// 1@0/3000100 can follow: false
}
