package fencerules

import "time"

// Stop signals the server and emits Respond to requester once all its processes have exited. children is the number of
// the postmaster's children; it is needed only if Counts returns true.
func (m *Machine) Stop(now time.Duration, children int, mode Mode, requester any) []Effect {
	m.stop(now, children, mode, waiter{to: requester})
	return m.takeEffects()
}

func (m *Machine) stop(now time.Duration, children int, mode Mode, w waiter) {
	if !m.Busy() {
		m.respond(w, ProofEmpty)
		return
	}
	// Run any due step first: the agent requests a fast shutdown at the very moment when a large number of sessions
	// should be frozen instead.
	m.step(now, children)
	switch {
	case mode == ModeKill:
		m.kill(now)
	case m.escalation.stage != stageFrozen && m.escalation.stage != stageKill:
		m.emit(Signal{mode})
	}
	m.waiters = append(m.waiters, w)
}

// Close kills the epoch's primary, if any, and then closes the epoch permanently. The arguments are as for Stop.
func (m *Machine) Close(now time.Duration, children int, epoch uint64, requester any) []Effect {
	m.close(now, children, ModeKill, waiter{to: requester, close: epoch})
	return m.takeEffects()
}

// Retire performs a fast shutdown of the epoch's primary and closes the epoch permanently, as soon as the server has
// exited or pg_control proves that it can no longer acknowledge writes. The arguments are as for Stop.
func (m *Machine) Retire(now time.Duration, children int, epoch uint64, requester any) []Effect {
	m.close(now, children, ModeFast, waiter{to: requester, close: epoch, acceptShutdownProof: true})
	return m.takeEffects()
}

func (m *Machine) close(now time.Duration, children int, mode Mode, w waiter) {
	switch {
	case !m.state.Open || w.close != m.state.Epoch:
		m.respond(w, m.closeProof) // already closed
	case !m.hasPrimary():
		m.closeEpoch(ProofEmpty)
		m.respond(w, ProofEmpty)
	default:
		if w.acceptShutdownProof {
			m.startProof()
		}
		m.stop(now, children, mode, w)
	}
}

// closeEpoch closes the epoch permanently. The caller guarantees that no write of it can still be acknowledged. If an
// agent is connected, it releases the lease itself.
func (m *Machine) closeEpoch(by Proof) {
	m.state.Open, m.closeProof = false, by
	m.emit(Closed{Proof: by})
	if m.agentLoss.until != 0 {
		m.emit(Release{Epoch: m.state.Epoch, Proof: by})
	}
}

// startProof starts watching pg_control of a primary that is shutting down. The server must have been seen "in
// production", so that "shut down" cannot be left over from an earlier run.
//
// Safety (hazard A19): the postmaster rejects new connections once it is signaled, and starts the shutdown checkpoint
// only after the last client backend has exited. The checkpointer writes "shut down" at the end of that checkpoint.
// From then on this server cannot acknowledge a write. The archiver and walsenders may still run, but they only ship
// existing WAL.
func (m *Machine) startProof() {
	if m.watchingControl || !m.state.Postmaster.StandbySignalWritten || m.state.Postmaster.Adopted {
		return
	}
	m.watchingControl = true
	m.emit(WatchControlFile{})
}

// ShutdownProved records that the state in pg_control is "shut down". It closes the epoch of a retiring server that has not
// exited yet; the server no longer counts as a primary.
func (m *Machine) ShutdownProved(now time.Duration) []Effect {
	m.watchingControl = false
	if !m.state.Postmaster.Running {
		return nil
	}
	var rest []waiter
	for _, w := range m.waiters {
		if !w.acceptShutdownProof {
			rest = append(rest, w)
			continue
		}
		if w.close == m.state.Epoch {
			m.closeEpoch(ProofShutdown)
		}
		m.respond(w, ProofShutdown)
	}
	m.waiters = rest
	if !m.state.Open {
		m.state.Postmaster.Primary = false
		m.state.Postmaster.Epoch = 0
		m.setEscalation(escalation{stage: stageFast, startedAt: now, at: now + retiredTimeout}) // applies even if the agent is gone
		m.emit(AdmitAll{})
	}
	return m.takeEffects()
}

// Exited records that the postmaster has exited.
func (m *Machine) Exited(e Exit) []Effect {
	m.state.Postmaster.Running = false
	m.state.LastExit = e
	m.emit(Push{Event{Kind: EventExit, PID: e.PID, Code: e.Code, Signal: e.Signal}})
	return m.takeEffects()
}

// Left records how many processes have outlived the postmaster; pass 0 while it runs. Call it after every other input.
// Orphans are killed, because they can still acknowledge a write.
func (m *Machine) Left(now time.Duration, orphans int) []Effect {
	m.state.Orphans = orphans
	if orphans > 0 && m.escalation.stage != stageKill {
		m.kill(now)
	}
	if m.occupied && !m.Busy() {
		m.occupied = false
		m.onEmpty(now)
	}
	return m.takeEffects()
}

// onEmpty completes all requests that waited for the last process to exit (ProofEmpty).
func (m *Machine) onEmpty(now time.Duration) {
	m.setEscalation(escalation{})
	m.setKernel(0)
	m.emit(ServerGone{})
	m.watchingControl = false
	m.state.Postmaster = Postmaster{PID: m.state.Postmaster.PID, StandbySignalWritten: m.state.Postmaster.StandbySignalWritten}
	m.emit(AdmitAll{})
	m.emit(Push{Event{Kind: EventEmpty}})
	for _, w := range m.waiters {
		if w.close != 0 && w.close == m.state.Epoch {
			m.closeEpoch(ProofEmpty)
		}
		m.respond(w, ProofEmpty)
	}
	m.waiters = nil
	if m.state.Open && now >= m.state.Deadline {
		m.closeEpoch(ProofEmpty)
		m.emit(Push{Event{Kind: EventFenced, Epoch: m.state.Epoch}})
	}
}
