//go:build linux

package embeddeddcs

import (
	"fmt"

	"github.com/pgregent/pgregent/ha/admin"
)

// report sends a step of an operation on the member to progress, unless that is nil.
func (m *Member) report(progress admin.ProgressFunc, format string, args ...any) {
	if progress != nil {
		progress(admin.Progress{Member: m.Name(), Message: fmt.Sprintf(format, args...)})
	}
}
