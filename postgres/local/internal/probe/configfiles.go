package probe

import (
	"strings"

	"github.com/pgregent/pgregent/internal/pg/feature"
)

// checkConfigFileErrors reports a line that makes the server ignore every reload, and fail at its next start.
func (p prober) checkConfigFileErrors(c catalogFacts) feature.ProbeResult {
	if c.FileError == "" {
		return newResult(feature.ProbeConfigFiles, "", nil, "")
	}
	if strings.Contains(c.FileError, " in "+c.ConfigFile+", line ") {
		// The error is in postgresql.conf or a file that the agent generates for it, so a reload by the agent repairs
		// it.
		return failedResult(feature.ProbeConfigFiles, "", c.FileError, "run "+p.client.FormatMemberCommand("reload")+", which rewrites the file")
	}
	return failedResult(feature.ProbeConfigFiles, "", c.FileError,
		"correct or delete that line, then run `SELECT pg_reload_conf()` on this member")
}
