package admin

import (
	"context"
	"errors"
	"iter"
	"reflect"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

const (
	// watchInterval is the time between two reads if there are no notifications.
	watchInterval = time.Second
	// notifiedWatchInterval is that time with notifications, which do not report that the DCS has become unreachable.
	notifiedWatchInterval = 5 * time.Second
)

// Watch yields the status of the cluster at once, and again whenever it changes. That includes the WAL positions, which
// the members of a busy cluster publish every loop_wait. A state that lasts only briefly may be skipped. With
// [Config.OpenDCS], the DCS notifies the client of changes; otherwise the client polls a member every second.
//
// If a read fails, Watch yields the error of [Client.Status] and keeps trying. It yields the status again once a read
// succeeds. The sequence ends when ctx is done, or after an error that waiting does not resolve: [ErrUnauthorized],
// [ErrInvalid], or that of a closed client.
func (c *Client) Watch(ctx context.Context) iter.Seq2[Status, error] {
	return func(yield func(Status, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var notifications <-chan struct{}
		var last *Status // nil at the start and after an error
		for {
			status, err := c.Status(ctx)
			switch {
			case ctx.Err() != nil:
				return
			case err != nil:
				last = nil
				if !yield(Status{}, err) || isPermanentError(err) {
					return
				}
			case last == nil || statusesDiffer(*last, status):
				last = new(newStatus(status.Cluster, status.opsState())) // The caller may modify status.
				if !yield(status, nil) {
					return
				}
			}

			if notifications == nil && err == nil {
				if notifications = c.subscribeToDCS(ctx); notifications != nil {
					continue // A change since the read has caused no notification.
				}
			}
			interval := watchInterval
			if notifications != nil && err == nil {
				interval = notifiedWatchInterval
			}
			select {
			case <-ctx.Done():
				return
			case _, open := <-notifications:
				if !open {
					notifications = nil
				}
			case <-time.After(interval):
			}
		}
	}
}

// subscribeToDCS returns the DCS's notifications of changes, or nil if they are unavailable.
func (c *Client) subscribeToDCS(ctx context.Context) <-chan struct{} {
	store, err := c.openDCS(ctx)
	if err != nil {
		return nil
	}
	notifications, err := store.Watch(ctx)
	if err != nil {
		return nil
	}
	return notifications
}

func isPermanentError(err error) bool {
	return errors.Is(err, ErrUnauthorized) || errors.Is(err, ErrInvalid) || errors.Is(err, errClosed)
}

// statusesDiffer compares two statuses without their snapshots, which change with every renewal of the lease.
func statusesDiffer(a, b Status) bool {
	a.Snapshot = dcs.Snapshot{}
	b.Snapshot = dcs.Snapshot{}
	return !reflect.DeepEqual(a, b)
}
