// Package sched is the cooperative scheduler that the HA loop runs under.
//
// A node's work consists of activities: the HA loop, the PostgreSQL observer, the current task, member polls and API
// requests. A [Host] runs one activity at a time, so the node's state needs no locks. Code that runs under a host
// follows three rules:
//
//   - It blocks only inside [Host.Call] or [Host.Await]. Blocking elsewhere stalls every activity, including the
//     renewal of the lease.
//   - It assumes that any state can change during those two calls.
//   - It takes the time from the host and starts goroutines with [Host.Go], so that the simulator controls both.
package sched
