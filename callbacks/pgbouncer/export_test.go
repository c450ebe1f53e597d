package pgbouncer

// ExpirePauses ages this member's pauses by maxPauseDuration.
func (p *Poolers) ExpirePauses() {
	for _, b := range p.all {
		b.mu.Lock()
		b.paused = b.paused.Add(-maxPauseDuration)
		b.mu.Unlock()
	}
}
