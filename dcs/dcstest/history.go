package dcstest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// recordingClient makes random calls and records them with their results.
type recordingClient struct {
	e            *env
	id           int
	store        dcs.Store
	timeout      time.Duration // for one call
	rec          *historyRecorder
	random       *rand.Rand
	callCount    int // made so far
	seenValues   modelState
	seenVersions [len(historyKeys)]dcs.Version // versions of the values in seenValues

	failingSince time.Duration // start of the current series of writes with unknown outcomes, or 0
}

// maxFailingWriteDuration is how long a client keeps writing with unknown outcomes. It then only reads until the store
// responds, because a long outage would otherwise produce a history that takes too long to check.
const maxFailingWriteDuration = time.Second

// makeRandomCall makes one random call: a Read, or more often a transaction on one to three keys with conditions on the
// last values seen. The changed keys may differ from the checked ones, and one in ten transactions has no condition.
//
// An error means that the failed call was reported as not applied, and is not part of the history.
func (c *recordingClient) makeRandomCall() error {
	c.callCount++
	ctx, cancel := context.WithTimeout(c.e.baseContext(), c.timeout)
	defer cancel()
	call := time.Since(c.rec.startedAt)
	if c.random.IntN(3) == 0 {
		return c.read(ctx, call)
	}
	if c.failingSince != 0 && call-c.failingSince > maxFailingWriteDuration {
		err := c.read(ctx, call)
		if err == nil {
			c.failingSince = 0
		}
		return err
	}
	txn, in := c.randomTxn()
	r, err := c.store.Commit(ctx, txn)
	switch {
	case err == nil:
		c.failingSince = 0
		c.rec.record(c.id, call, in, modelOutput{})
		for i, key := range historyKeys {
			if in.hasOperation[i] {
				c.seenValues[i], c.seenVersions[i] = in.put[i], r.Versions[key]
			}
		}
		return nil
	case errors.Is(err, dcs.ErrConflict):
		c.failingSince = 0
		c.rec.record(c.id, call, in, modelOutput{conflict: true})
	case errors.Is(err, dcs.ErrUnknown):
		c.failingSince = cmp.Or(c.failingSince, call)
		c.rec.record(c.id, call, in, modelOutput{unknown: true})
	default:
		return err
	}
	return c.read(ctx, time.Since(c.rec.startedAt))
}

// randomTxn returns a random transaction.
func (c *recordingClient) randomTxn() (dcs.Txn, modelInput) {
	var txn dcs.Txn
	var in modelInput
	if c.random.IntN(10) > 0 {
		for _, i := range c.random.Perm(len(historyKeys))[:1+c.random.IntN(len(historyKeys))] {
			in.hasCondition[i], in.want[i] = true, c.seenValues[i]
			txn.If = append(txn.If, dcs.Cond{Key: historyKeys[i], Version: c.seenVersions[i]})
		}
	}
	for _, i := range c.random.Perm(len(historyKeys))[:1+c.random.IntN(len(historyKeys))] {
		in.hasOperation[i] = true
		if c.random.IntN(5) == 0 {
			txn.Then = append(txn.Then, dcs.Delete(historyKeys[i]))
			continue
		}
		in.put[i] = fmt.Sprintf("%d.%d.%d", c.id, c.callCount, i)
		txn.Then = append(txn.Then, dcs.Put(historyKeys[i], []byte(in.put[i])))
	}
	return txn, in
}

func (c *recordingClient) read(ctx context.Context, call time.Duration) error {
	snap, err := c.store.Read(ctx)
	if err != nil {
		return err
	}
	for i, key := range historyKeys {
		it, _ := snap.Item(key)
		c.seenValues[i], c.seenVersions[i] = string(it.Value), it.Version
	}
	c.rec.record(c.id, call, modelInput{isRead: true}, modelOutput{seen: c.seenValues})
	return nil
}

// openRecordingClients opens n clients that record their calls in one shared history.
func (e *env) openRecordingClients(n int, limit time.Duration) ([]*recordingClient, *historyRecorder) {
	rec := &historyRecorder{startedAt: time.Now()}
	list := make([]*recordingClient, n)
	for i := range list {
		list[i] = &recordingClient{id: i, e: e, store: e.open(), timeout: limit, rec: rec,
			random: rand.New(rand.NewPCG(1, uint64(i)))}
	}
	return list, rec
}

func testLinearizableWithoutFaults(e *env) {
	clients, rec := e.openRecordingClients(4, e.h.CallTimeout)
	e.concurrently(len(clients), func(i int) error {
		for range 60 {
			if err := clients[i].makeRandomCall(); err != nil {
				return fmt.Errorf("client %d, call %d: %w", i, clients[i].callCount, err)
			}
		}
		return nil
	})
	e.checkLinearizable(rec)
}

// startRandomCalls runs all clients concurrently, ignoring errors, until done is closed and each has made n more calls.
func startRandomCalls(clients []*recordingClient, n int, done <-chan struct{}) *sync.WaitGroup {
	var wg sync.WaitGroup
	for _, c := range clients {
		wg.Go(func() {
			for left := n; left > 0; {
				_ = c.makeRandomCall()
				select {
				case <-done:
					left--
				default:
					sleep(20 * time.Millisecond) // limit the number of calls, so that the linearizability check finishes
				}
			}
		})
	}
	return &wg
}

// checkLinearizableDuringFault makes random calls while it injects a fault once for each of the given durations, and
// checks that the results are linearizable.
func (e *env) checkLinearizableDuringFault(hook func(testing.TB) func(), limit time.Duration, lengths ...time.Duration) {
	e.Helper()
	const calls = 8
	clients, rec := e.openRecordingClients(3, limit)
	for _, c := range clients {
		c.timeout = max(limit, 4*e.writeLatency(c.store))
	}
	for _, length := range lengths {
		done := make(chan struct{})
		all := startRandomCalls(clients, calls, done)
		sleep(100 * time.Millisecond)
		undo := e.injectFault(hook)
		sleep(length)
		undo()
		close(done)
		all.Wait()
		for _, c := range clients {
			e.eventually(e.h.RecoveryTimeout, "a call succeeds after the fault", func() bool {
				return c.makeRandomCall() == nil
			})
		}
	}
	e.checkLinearizable(rec)
}

// testLinearizableWithDroppedReplies drops some responses. Errors must remain accurate; in particular, a client's own
// successful write must not be reported as a conflict.
func testLinearizableWithDroppedReplies(e *env) {
	// A call fails because its connection is reset when a short fault ends, and times out during a long fault.
	const short, long = 150 * time.Millisecond, 400 * time.Millisecond
	e.checkLinearizableDuringFault(e.h.DropReplies, 300*time.Millisecond, short, long, short, short, short)
}

// testLinearizableWithCutConnections repeatedly cuts connections in the middle of calls.
func testLinearizableWithCutConnections(e *env) {
	e.checkLinearizableDuringFault(e.networkFaultHook(faultLossy), min(2*time.Second, e.h.CallTimeout), time.Second, time.Second)
}

// testLinearizableAcrossServerRestart restarts the server in the middle of calls. No acknowledged write may be lost.
func testLinearizableAcrossServerRestart(e *env) {
	restart := func(t testing.TB) func() { e.h.Restart(t); return func() {} }
	e.checkLinearizableDuringFault(restart, min(time.Second, e.h.CallTimeout), 0, 0)
}

// testLinearizableAcrossDCSLeaderLoss removes and restores the DCS leader in the middle of calls. A former leader must
// not serve stale data.
func testLinearizableAcrossDCSLeaderLoss(e *env) {
	e.checkLinearizableDuringFault(e.h.LoseLeader, min(time.Second, e.h.CallTimeout), 2*time.Second, time.Second)
}
