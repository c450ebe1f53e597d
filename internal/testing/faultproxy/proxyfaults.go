package faultproxy

import (
	"errors"
	"math/rand/v2"
	"net"
	"time"
)

// Faults degrade the traffic that a Proxy's mode forwards.
type Faults struct {
	// RequestDelay delays what clients send.
	RequestDelay time.Duration
	// ReplyDelay delays what the server sends, preserving its order. Lowering it does not affect data that is already
	// queued.
	ReplyDelay time.Duration
	// ReplyLoss is the probability, from 0 to 1, that a chunk of a response is lost and the connection is reset. The
	// request has then been applied, but its sender does not know.
	ReplyLoss float64
	// Rate limits each direction of a connection, in bytes per second. Zero means no limit.
	Rate int
}

// SetFaults changes the faults for existing and new connections.
func (p *Proxy) SetFaults(f Faults) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults = f
}

var errReplyLost = errors.New("the proxy lost a reply")

// forward writes b to its receiver, subject to the faults. delayed is the queue for this direction.
func (l *proxyConn) forward(to net.Conn, b []byte, direction int, delayed *delayQueue) error {
	l.proxy.mu.Lock()
	f := l.proxy.faults
	lost := direction == toClient && f.ReplyLoss > 0 && rand.New(&l.proxy.losses).Float64() < f.ReplyLoss
	l.proxy.mu.Unlock()
	if lost {
		return errReplyLost
	}
	delay := f.RequestDelay
	if direction == toClient {
		delay = f.ReplyDelay
	}
	if delay > 0 || f.Rate > 0 || delayed.queue != nil {
		delayed.write(b, delay, f.Rate)
		return nil
	}
	_, err := to.Write(b)
	return err
}

// delayQueue delays the data of one direction. Once it is used, all data goes through it to preserve the order.
type delayQueue struct {
	link      *proxyConn
	to        net.Conn
	direction int
	lastDueAt time.Time // when the previous chunk is due
	queue     chan chunk
	done      chan struct{}
}

type chunk struct {
	data  []byte
	dueAt time.Time
}

// write queues b for delivery after delay, limited by rate.
func (q *delayQueue) write(b []byte, delay time.Duration, rate int) {
	if q.queue == nil {
		q.queue, q.done = make(chan chunk, 4096), make(chan struct{})
		go q.run(q.queue)
	}
	due := time.Now().Add(delay)
	if rate > 0 {
		if q.lastDueAt.After(due) {
			due = q.lastDueAt
		}
		due = due.Add(time.Duration(len(b)) * time.Second / time.Duration(rate))
		q.lastDueAt = due
	}
	q.queue <- chunk{data: append([]byte(nil), b...), dueAt: due}
}

// run writes each chunk when it is due, unless the mode drops it by then.
func (q *delayQueue) run(queue <-chan chunk) {
	defer close(q.done)
	for p := range queue {
		time.Sleep(time.Until(p.dueAt))
		if q.link.forwardsOrRecordsLoss(q.direction) {
			_, _ = q.to.Write(p.data) // the reader detects a closed connection itself
		}
	}
}

// flush waits until all queued data has been delivered or dropped.
func (q *delayQueue) flush() {
	if q.queue != nil {
		close(q.queue)
		q.queue = nil
		<-q.done
	}
}
