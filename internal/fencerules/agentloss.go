package fencerules

import "time"

// agentLoss tracks the loss of the agent. A killed agent leaves a primary whose lease is not renewed: it would serve
// until the deadline, and no other member could take over for some time after that. The guard therefore waits briefly
// for a restarted agent to connect, then shuts the primary down gracefully, closes the epoch and releases the lease.
type agentLoss struct {
	grace        time.Duration // 0: wait until the lease deadline
	noCandidates bool          // no other member could take over, so closing the epoch would not help
	until        time.Duration // end of the grace period; 0 if an agent is connected or disconnected cleanly
	expired      bool          // the grace period is over and the epoch is being closed
}

// AgentConnected records that an agent is connected. grace is how long to wait for another agent if this one is killed; 0 means
// until the lease deadline.
func (m *Machine) AgentConnected(grace time.Duration) {
	m.agentLoss = agentLoss{grace: grace, noCandidates: m.agentLoss.noCandidates}
}

// AgentLost records that the agent disconnected without announcing it. A stalled agent is still connected.
func (m *Machine) AgentLost(now time.Duration) {
	if m.agentLoss.grace > 0 && !m.agentLoss.noCandidates {
		m.agentLoss.until = now + m.agentLoss.grace
	}
}

// fenceAt returns the time at which fencing starts unless the lease is renewed.
func (m *Machine) fenceAt() time.Duration {
	if m.hasPrimary() {
		return m.state.Deadline - m.state.HeadStart
	}
	return m.state.Deadline
}

// awaitingAgent reports whether the grace period for a lost agent is running.
func (m *Machine) awaitingAgent() bool { return m.agentLoss.until != 0 && !m.agentLoss.expired }

// retireWithoutAgent closes the epoch like Retire (rule R8): with a fast shutdown, which loses no commit that a standby
// can still receive, followed by a proof. The deadline escalation still applies. If there are too many sessions to exit
// before it starts, they are left to it.
func (m *Machine) retireWithoutAgent(now time.Duration, children int) {
	if m.hasPrimary() && m.tooManyToStopGracefully(children, m.fenceAt()-now) {
		m.agentLoss.until = m.fenceAt()
		return
	}
	m.agentLoss.expired = true
	m.close(now, children, ModeFast, waiter{close: m.state.Epoch, acceptShutdownProof: true, noRequester: true})
}

// respond responds to a request that waited for the server to exit or the epoch to close.
func (m *Machine) respond(w waiter, by Proof) {
	if w.noRequester {
		m.emit(Push{Event{Kind: EventFenced, Epoch: w.close}}) // an agent may have connected meanwhile
		return
	}
	m.emit(Respond{To: w.to, Proof: by})
}
