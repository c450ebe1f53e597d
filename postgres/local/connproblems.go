package local

import "github.com/pgregent/pgregent/postgres"

// Subjects of the problems that describe a failing connection.
const (
	subjectConnection = "connection"
	subjectStreaming  = "streaming"
)

// addConnectionProblems adds the failures of the agent's own connection and of the WAL receiver to st.Problems, unless
// a more specific problem already names their cause.
func (s *Server) addConnectionProblems(st *postgres.Status) {
	add := func(subject, text string, explainedBy ...string) {
		for _, other := range explainedBy {
			if st.Problems[other] != "" {
				return
			}
		}
		if text == "" {
			return
		}
		if st.Problems == nil {
			st.Problems = map[string]string{}
		}
		st.Problems[subject] = text
	}
	add(subjectConnection, s.lockout.current(), "sessions", s.accounts.blockingSubject(superuser))
	add(subjectStreaming, s.streamError.problem(), s.accounts.blockingSubject(replication))
}

// blockingSubject returns the subject of the problem that no known password of an account is accepted, or "".
func (a *accounts) blockingSubject(w accountKind) string {
	if refusal := a.get(w).rejection; refusal.address == "" || refusal.previousWorks {
		return ""
	}
	return "password of the " + w.String()
}
