package api

import "github.com/pgregent/pgregent/problem"

// FindProblem returns the first problem with the code that one of the members reports, or the zero Problem.
func FindProblem(code problem.Code, statuses ...PollResult) problem.Problem {
	for _, s := range statuses {
		if s.Err != nil || s.Status.Pgregent == nil {
			continue
		}
		if p := problem.Find(s.Status.Pgregent.ProblemDetails, code); p.Code != "" {
			return p
		}
	}
	return problem.Problem{}
}
