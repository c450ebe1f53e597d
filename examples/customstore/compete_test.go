package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/lease"
)

// member competes for the lease. It prints the state changes that a real service would act on.
type member struct {
	store       dcs.Store
	lease       *lease.Lease
	clock       dcs.Clock
	ttl         time.Duration
	out         io.Writer
	session     dcs.Session
	lastMessage string
}

// competeForLease acquires the lease when the protocol allows it, renews it, and releases it when ctx is done.
func competeForLease(ctx context.Context, store dcs.Store, name string, ttl time.Duration, out io.Writer) error {
	nonce := fmt.Sprintf("%s-%d-%d", name, os.Getpid(), time.Now().UnixNano())
	m := &member{store: store, clock: dcs.Boottime(), ttl: ttl, out: out}
	m.lease = lease.NewLease(lease.Identity{Name: name, Nonce: nonce})
	m.lease.SetConfiguredTTL(ttl)
	for ctx.Err() == nil {
		m.runCycle(ctx)
		sleep(ctx, ttl/4)
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), ttl)
	defer cancel()
	return m.releaseAndClose(last)
}

// runCycle reads the store and performs one protocol step.
func (m *member) runCycle(ctx context.Context) {
	sent := m.clock.Now() // the deadline counts from before the first request
	if epoch, open := m.lease.LatestEpoch(); open && sent >= m.lease.Deadline() {
		m.lease.MarkEpochClosed() // a real service must have stopped serving by now
		m.printChange("epoch %d expired before it was renewed", epoch)
	}
	err := m.stepLease(ctx, sent)
	record, _, _, _ := m.lease.Record()
	switch {
	case err == nil:
		m.printChange("holds the lease, epoch %d", record.Epoch)
	case ctx.Err() != nil: // shutting down
	case errors.Is(err, lease.ErrMayNotAcquire):
		m.printChange("waits, %s holds the lease", record.Holder)
	default:
		m.printChange("%v", err)
	}
}

func (m *member) stepLease(ctx context.Context, sent time.Duration) (err error) {
	ctx, cancel := context.WithTimeout(ctx, m.ttl/2)
	defer cancel()
	if m.session == nil {
		if m.session, err = m.store.OpenSession(ctx, m.ttl); err != nil {
			return err
		}
	} else if err = m.session.Renew(ctx); errors.Is(err, dcs.ErrSessionLost) {
		m.session = nil // reopen next time; the lease does not depend on the session
		return err
	} else if err != nil {
		return err
	}
	snap, err := m.store.Read(ctx)
	if err != nil {
		return err
	}
	m.lease.Observe(snap, m.clock.Now())
	var step lease.Step
	if _, open := m.lease.LatestEpoch(); open {
		step, err = m.lease.Renew(sent, m.session.ID(), m.ttl, nil)
	} else {
		_, known := snap.Item(lease.KeyLease)
		step, err = m.lease.Acquire(m.clock.Now(), sent, m.session.ID(), m.ttl, !known)
	}
	if err != nil {
		return err
	}
	result, err := m.store.Commit(ctx, step.Txn)
	m.lease.RecordOutcome(step, result, err)
	return err
}

// releaseAndClose releases the lease, so that other members need not wait for it to expire, and closes the session.
func (m *member) releaseAndClose(ctx context.Context) error {
	if _, open := m.lease.LatestEpoch(); open {
		snap, err := m.store.Read(ctx)
		if err != nil {
			return err
		}
		m.lease.Observe(snap, m.clock.Now())
		m.lease.MarkEpochClosed()
		step, err := m.lease.Release(lease.ProofEmpty, nil)
		if err != nil {
			return err
		}
		result, err := m.store.Commit(ctx, step.Txn)
		m.lease.RecordOutcome(step, result, err)
		if err != nil {
			return err
		}
		m.printChange("released the lease")
	}
	if m.session == nil {
		return nil
	}
	return m.session.Close(ctx)
}

// printChange prints a message unless it repeats the previous one.
func (m *member) printChange(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); text != m.lastMessage {
		m.lastMessage = text
		fmt.Fprintln(m.out, text)
	}
}
