//go:build linux

package embeddeddcs

import (
	"fmt"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/ops"
)

// reportProgress sends a step of an operation on the member to progress, unless that is nil.
func (m *Member) reportProgress(progress admin.ProgressFunc, format string, args ...any) {
	if progress != nil {
		progress(admin.Progress{Member: m.Name(), Message: fmt.Sprintf(format, args...)})
	}
}

// newOperator returns this process as the operator of a multi-step operation.
func (m *Member) newOperator(progress admin.ProgressFunc) ops.Operator {
	return ops.Operator{Host: ops.SystemHost{}, Author: ops.DefaultAuthor(),
		Progress: func(message string) { m.reportProgress(progress, "%s", message) }}
}
