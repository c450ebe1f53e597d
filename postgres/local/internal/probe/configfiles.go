package probe

import "github.com/pgregent/pgregent/postgres"

// checkConfigFiles reports a line that makes the server ignore every reload, and fail at its next start.
func checkConfigFiles(c catalog) postgres.ProbeResult {
	if c.FileError == "" {
		return newResult(postgres.ProbeConfigFiles, "", nil, "")
	}
	return failure(postgres.ProbeConfigFiles, "", c.FileError,
		"correct or delete that line, then run `SELECT pg_reload_conf()` on this member")
}
