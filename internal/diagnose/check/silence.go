package check

import "github.com/pgregent/pgregent/ha/health"

// longestLeaderSilence returns the longest silence of a leader that any member remembers, or nil.
func (e *evaluation) longestLeaderSilence() (longest *health.LeaderSilence) {
	var seconds float64
	for _, m := range e.Members {
		if s := m.agentStatus(); s.LongestLeaderSilence > seconds {
			seconds = s.LongestLeaderSilence
			longest = &health.LeaderSilence{Seconds: seconds, SeenBy: m.Name, At: s.LongestLeaderSilenceAt,
				ToleranceSeconds: e.clusterState.Config.LeaderSilenceTolerance.Seconds()}
		}
	}
	return longest
}
