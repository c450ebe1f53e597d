package simcluster

// The checks in this file enforce the rules of package sched. A violation of them is harmless in the simulation, whose
// dependencies yield on their own, but in production it would stall or crash the agent. Its ID is S1.

// checkSchedulerYielded is called on entry to every method of a simulated dependency that blocks in production. It
// checks that the agent has yielded its scheduler. The Patroni model and the program that releases a lease have no
// scheduler. It also counts the call.
func (a *agent) checkSchedulerYielded(method string) {
	if a.w.callCounts == nil {
		a.w.callCounts = map[string]int{}
	}
	a.w.callCounts[method]++
	if k := a.host.current; a.node != nil && k != nil && !k.inCall {
		a.w.reportViolation("S1", "%s calls %s outside Host.Call", a.n.host, method)
	}
}

// checkNotInCall checks that a method of the host is not used by code that has already yielded.
func (h *coroutineHost) checkNotInCall(method string) {
	if k := h.current; k != nil && k.inCall {
		h.p.n.w.reportViolation("S1", "%s calls Host.%s inside Host.Call", h.p.n.host, method)
	}
}
