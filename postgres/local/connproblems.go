package local

import (
	"slices"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// addConnectionProblems adds the failures of the agent's own connection and of the WAL receiver to st.Problems, unless
// a more specific problem already names their cause.
func (s *Server) addConnectionProblems(st *postgres.Status) {
	passwordBlocks := func(account accountKind) bool {
		rejection := s.accounts.get(account).rejection
		reported := slices.ContainsFunc(st.Problems, func(p problem.Problem) bool {
			return p.Code == problem.PasswordRejected && p.Subject == account.String()
		})
		return reported && rejection.address != "" && !rejection.previousWorks
	}
	sessionRejected := problem.Find(st.Problems, problem.SessionRejected).Code != ""
	if p := s.lockout.current(); p.Code != "" && !sessionRejected && !passwordBlocks(superuser) {
		st.Problems = append(st.Problems, p)
	}
	if p := s.streamError.problem(); p.Code != "" && !passwordBlocks(replication) {
		st.Problems = append(st.Problems, p)
	}
}
