package problemcode

import "github.com/pgregent/pgregent/problem"

// Degrades reports whether a member with this problem would serve clients worse than one without it. Such a member loses
// an election to a sound member that has as much WAL, and a switchover to it must be allowed explicitly. It is still
// promoted if the alternative is to lose commits or to have no primary.
func Degrades(c problem.Code) bool {
	switch c {
	case WorseThanLeader, PromotionBlocked, DataDamaged, DirectoryUnwritable, NewSessionsFail, NewSessionsRejected:
		return true
	}
	return false
}

// DegradationCause returns the cause of the first problem that degrades a member, or "" if none does.
func DegradationCause(problems []problem.Problem) string {
	for _, p := range problems {
		if Degrades(p.Code) {
			return p.Cause
		}
	}
	return ""
}
