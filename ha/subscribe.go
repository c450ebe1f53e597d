package ha

import (
	"context"
	"sync"

	"github.com/pgregent/pgregent/ha/events"
)

// subscriptionBuffer is the number of events that a subscriber may fall behind.
const subscriptionBuffer = 256

// Subscribe returns a channel that receives the entries which this node adds to its event log from now on, in order: for
// example [events.BecamePrimary] when it begins to accept writes, and [events.Follows] when it follows a new leader.
// Subscribe before calling Run to receive all of them. The channel is closed when ctx is done or Run returns. Events
// are shared among subscribers and must not be modified.
//
// A slow receiver never blocks the node. If it falls 256 events behind, further events are dropped until it catches up,
// and it receives one event of kind [events.LogGap] in their place. Use [Config.Callbacks] for actions that must not be
// missed.
func (n *Node) Subscribe(ctx context.Context) <-chan events.Event {
	return n.subscribers.add(ctx)
}

// subscribers distributes events to the channels returned by Subscribe.
type subscribers struct {
	mu     sync.Mutex
	active map[*subscriber]struct{}
	closed bool
}

type subscriber struct {
	events              chan events.Event // has one extra slot, for the event that reports a gap
	dropping            bool              // the latest event was dropped, and the gap has been reported
	stopWatchingContext func() bool       // stops watching the subscriber's context
}

func newSubscribers() *subscribers {
	return &subscribers{active: map[*subscriber]struct{}{}}
}

func (s *subscribers) add(ctx context.Context) <-chan events.Event {
	sub := &subscriber{events: make(chan events.Event, subscriptionBuffer+1)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		close(sub.events)
		return sub.events
	}
	s.active[sub] = struct{}{}
	sub.stopWatchingContext = context.AfterFunc(ctx, func() { s.remove(sub) })
	return sub.events
}

func (s *subscribers) remove(sub *subscriber) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.active[sub]; ok {
		delete(s.active, sub)
		close(sub.events)
	}
}

// publish sends e to every subscriber without blocking.
func (s *subscribers) publish(e events.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for sub := range s.active {
		switch {
		case len(sub.events) < subscriptionBuffer:
			sub.events <- e
			sub.dropping = false
		case !sub.dropping:
			sub.events <- events.Event{At: e.At, Since: e.At, Member: e.Member, Kind: events.LogGap}
			sub.dropping = true
		}
	}
}

// closeAll ends all current and future subscriptions.
func (s *subscribers) closeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for sub := range s.active {
		sub.stopWatchingContext()
		close(sub.events)
	}
	clear(s.active)
}
