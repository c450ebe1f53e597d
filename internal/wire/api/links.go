package api

import "errors"

// UnreachableMembers returns the members that did not respond to a poll. A member that denies access has responded.
func UnreachableMembers(statuses []PollResult) (names []string) {
	for _, s := range statuses {
		if s.Err != nil && !errors.Is(s.Err, ErrNoStatus) {
			names = append(names, s.Member)
		}
	}
	return names
}

// WithUnreachable returns a copy of a in which the member reports that it cannot reach exactly the named members.
func (a PollResult) WithUnreachable(names []string) PollResult {
	if a.Status.Pgregent != nil {
		own := *a.Status.Pgregent
		own.Unreachable = names
		a.Status.Pgregent = &own
	}
	return a
}
