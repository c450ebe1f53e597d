// Package humanize formats values for messages that people read, and suggests corrections for misspelled names.
package humanize

import (
	"fmt"
	"time"
)

// Duration formats d with a unit and precision that suit its size.
func Duration(d time.Duration) string {
	switch {
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f s", d.Seconds())
	case d < 2*time.Minute:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f minutes", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f hours", d.Hours())
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
}

// Bytes formats a size in PostgreSQL's units, which are powers of 1024.
func Bytes(n uint64) string {
	units := []string{"bytes", "kB", "MB", "GB", "TB"}
	for n >= 10<<10 && len(units) > 1 {
		n >>= 10
		units = units[1:]
	}
	return fmt.Sprintf("%d %s", n, units[0])
}

// QuoteInput truncates client input and quotes it if necessary, so that it stays on one line in a response.
func QuoteInput(k string) string {
	if len(k) > 100 {
		k = k[:100] + "..."
	}
	if q := fmt.Sprintf("%q", k); q != `"`+k+`"` || k == "" {
		return q
	}
	return k
}
