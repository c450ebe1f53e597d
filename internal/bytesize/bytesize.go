// Package bytesize formats sizes for people.
package bytesize

import "fmt"

// Format formats a size in PostgreSQL's units, which are powers of 1024.
func Format(n uint64) string {
	units := []string{"bytes", "kB", "MB", "GB", "TB"}
	for n >= 10<<10 && len(units) > 1 {
		n >>= 10
		units = units[1:]
	}
	return fmt.Sprintf("%d %s", n, units[0])
}
