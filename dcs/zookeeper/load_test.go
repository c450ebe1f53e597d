package zookeeper_test

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/zookeeper"
	"github.com/pgregent/pgregent/internal/testing/testserver/zookeeperserver"
)

// tally records the increments of one counter by several clients.
type tally struct {
	acked   atomic.Int64 // the highest acknowledged value
	done    atomic.Int64 // acknowledged commits
	unknown atomic.Int64 // commits with an unknown outcome
	wins    sync.Map     // maps each value to the client whose commit of it was acknowledged
}

// step reads the counter, checks that no acknowledged value is lost, and increments it.
func (y *tally) step(s dcs.Store, who int) error {
	before := y.acked.Load()
	it, err := item(s, "n")
	if err != nil {
		return nil // the servers are disturbed
	}
	n, _ := strconv.ParseInt(string(it.Value), 10, 64)
	if n < before {
		return fmt.Errorf("client %d reads %d, and %d was acknowledged before", who, n, before)
	}
	ctx, cancel := within(callTimeout)
	defer cancel()
	n++
	_, err = s.Commit(ctx, dcs.Txn{If: []dcs.Cond{{Key: "n", Version: it.Version}},
		Then: []dcs.Op{dcs.Put("n", []byte(strconv.FormatInt(n, 10)))}})
	switch {
	case err == nil:
		if other, twice := y.wins.LoadOrStore(n, who); twice {
			return fmt.Errorf("clients %d and %v both got an acknowledgement for %d", who, other, n)
		}
		y.done.Add(1)
		for old := y.acked.Load(); old < n && !y.acked.CompareAndSwap(old, n); old = y.acked.Load() {
		}
	case errors.Is(err, dcs.ErrUnknown):
		y.unknown.Add(1)
	}
	return nil
}

// Several clients increment a key by compare-and-swap while the leader is repeatedly killed and frozen. No value is
// acknowledged twice, and no acknowledged write is lost.
func TestLeaderLostUnderLoad(t *testing.T) {
	e := zookeeperserver.Start(t, 3)
	var y tally
	var wg sync.WaitGroup
	stop := make(chan struct{})
	for who := range 3 {
		s := open(t, zookeeper.Config{Hosts: append(append([]string{}, e.Addrs()[who:]...), e.Addrs()[:who]...)})
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if err := y.step(s, who); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	more := func(n int64) { // wait for n more acknowledged writes
		for start, end := y.done.Load(), time.Now().Add(20*time.Second); y.done.Load() < start+
			n; <-time.After(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("fewer than %d writes within 20 s", n)
			}
		}
	}
	for range 2 {
		more(50)
		leader := e.Leader()
		e.Kill(leader)
		more(50)
		e.Restart(leader)
		more(50)
		leader = e.Leader()
		e.Freeze(leader)
		more(50)
		e.Thaw(leader)
	}
	more(50)
	close(stop)
	wg.Wait()
	s := open(t, zookeeper.Config{Hosts: e.Addrs()})
	it, err := item(s, "n")
	n, _ := strconv.ParseInt(string(it.Value), 10, 64)
	if err != nil || n < y.done.Load() || n > y.done.Load()+y.unknown.Load() {
		t.Errorf("the counter is %d (%v) after %d writes that were acknowledged and %d that may have happened", n, err,
			y.done.Load(), y.unknown.Load())
	}
	t.Logf("%d writes acknowledged, %d unknown, the counter is %d", y.done.Load(), y.unknown.Load(), n)
}
