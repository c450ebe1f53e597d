package pgbouncer

// ExpirePauses ages this member's pauses by maxPauseDuration.
func (p *Poolers) ExpirePauses() {
	for _, b := range p.poolers {
		b.mu.Lock()
		b.pausedAt = b.pausedAt.Add(-maxPauseDuration)
		b.mu.Unlock()
	}
}
