package programs

import (
	"fmt"

	"github.com/pgregent/pgregent/postgres"
)

// NewProgressParser parses the progress lines of pg_basebackup and pg_rewind, which begin with "12345/67890 kB".
func NewProgressParser(progress func(postgres.Progress)) func(string) {
	if progress == nil {
		return nil
	}
	return func(line string) {
		var done, total uint64
		if _, err := fmt.Sscanf(line, "%d/%d kB", &done, &total); err == nil {
			progress(postgres.Progress{DoneBytes: done << 10, TotalBytes: total << 10})
		}
	}
}
