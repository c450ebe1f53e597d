package kubernetes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// Commit implements dcs.Store. One write of the root decides it, at the version at which the conditions were looked at.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	if err := s.Limits().Check(txn); err != nil {
		return dcs.Result{}, err
	}
	txn, err := s.whole(txn)
	if err != nil {
		return dcs.Result{}, err
	}
	ctx, cancel := s.limited(ctx)
	defer cancel()
	defer queue(ctx, s.turn)()
	for c := s.known(txn); ; c = nil {
		if c == nil {
			c, err = s.lookFor(ctx, txn)
		}
		if err == nil {
			err = c.allows(txn)
		}
		if err != nil || len(txn.Then) == 0 {
			return s.result(nil), err
		}
		versions, err := s.decide(ctx, c, txn)
		if errors.Is(err, errStale) && !errors.Is(err, dcs.ErrUnknown) {
			s.crowded()
			continue // somebody else was faster, perhaps with other keys
		}
		return s.result(versions), err
	}
}

// politeness is how long a write waits for others of its Store at the most.
const politeness = time.Second

// queue waits until no other write of this Store to the same object is under way: they would only refuse each other.
// One of them may hang, and a lease cannot wait for it, so that takes no more than a quarter of the time that is left.
func queue(ctx context.Context, turn chan struct{}) (leave func()) {
	wait := politeness
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end)/4)
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case turn <- struct{}{}:
		return func() { <-turn }
	case <-timer.C:
	case <-ctx.Done():
	}
	return func() {}
}

// crowd is for how long after a conflict each transaction begins with a look. Who does without is faster than those who
// were refused and must look, again and again, until they run out of time.
const crowd = 2 * time.Second

// crowded notes a conflict.
func (s *Store) crowded() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conflict = s.clock.Now()
}

// known is the cut of the last call, if a transaction can rely on it: its conditions hold there, and when the root is
// still the same, they hold now. That is not so for what can change without the root: other objects, Pods and sessions
// of others.
func (s *Store) known(txn dcs.Txn) *cut {
	c := s.latest()
	s.mu.Lock()
	mine := maps.Clone(s.mine)
	alone := s.conflict == 0 || s.clock.Now()-s.conflict > crowd
	s.mu.Unlock()
	if !alone || c == nil || s.putBack(c) || len(txn.Then) == 0 || c.allows(txn) != nil {
		return nil
	}
	sure := func(session string) bool { return session == "" || mine[session] != nil && mine[session].lives() }
	for _, cond := range txn.If {
		if p, ok := known[cond.Key]; ok && p.object != root || isMember(cond.Key) || !sure(c.items[cond.Key].Session) {
			return nil
		}
	}
	for _, o := range txn.Then {
		if _, pod := c.pod(o.Key); !sure(o.Session) || isMember(o.Key) && !pod {
			return nil
		}
	}
	return c
}

// whole is the transaction with whole keys.
func (s *Store) whole(txn dcs.Txn) (dcs.Txn, error) {
	var all dcs.Txn
	for _, c := range txn.If {
		c.Key = s.below + c.Key
		all.If = append(all.If, c)
	}
	for _, o := range txn.Then {
		o.Key = s.below + o.Key
		all.Then = append(all.Then, o)
	}
	for _, c := range all.If {
		if !validKey(c.Key) {
			return all, fmt.Errorf("%w: the key %q is not UTF-8", dcs.ErrMalformed, c.Key)
		}
	}
	for _, o := range all.Then {
		if !validKey(o.Key) {
			return all, fmt.Errorf("%w: the key %q is not UTF-8", dcs.ErrMalformed, o.Key)
		}
	}
	return all, nil
}

// limited gives a call a time limit when its caller has none.
func (s *Store) limited(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, s.config.Timeout)
}

// result has the keys as the caller knows them.
func (s *Store) result(versions map[string]uint64) dcs.Result {
	r := dcs.Result{Versions: make(map[string]dcs.Version, len(versions))}
	for key, version := range versions {
		r.Versions[key[len(s.below):]] = dcs.Version(version)
	}
	return r
}

// allows is nil when the conditions hold, and the sessions live.
func (c *cut) allows(txn dcs.Txn) error {
	for _, cond := range txn.If {
		if err := cond.Check(c.items[cond.Key].Version); err != nil {
			return err
		}
	}
	for _, o := range txn.Then {
		if o.Session != "" && !c.lives(o.Session) {
			return fmt.Errorf("%w: %q was to be bound to %s", dcs.ErrSessionLost, o.Key, o.Session)
		}
	}
	return nil
}

// decide does what a transaction asks for, whose conditions hold in c: first all that is not in Pods, then what is.
func (s *Store) decide(ctx context.Context, c *cut, txn dcs.Txn) (map[string]uint64, error) {
	versions, sent := make(map[string]uint64), s.clock.Now()
	var rest, pods []dcs.Op
	for _, o := range txn.Then {
		if _, ok := c.pod(o.Key); ok {
			pods = append(pods, o)
		} else {
			rest = append(rest, o)
		}
	}
	after := c
	if len(rest) > 0 {
		var err error
		if after, err = s.commitRoot(ctx, c, rest, versions); err != nil {
			return nil, err
		}
	}
	for i, o := range pods {
		joins := s.beginJoin(after, o)
		pod, err := s.writeMember(ctx, after, o, versions)
		if err != nil {
			if len(rest) > 0 || i > 0 { // the others are done
				err = fmt.Errorf("%w: %w", dcs.ErrUnknown, err)
			}
			return nil, err
		}
		s.shown(o.Session, sent)
		after = after.withPod(pod)
		if joins {
			if after, err = s.finishJoin(ctx, after, o.Key); err != nil {
				return nil, err
			}
		}
	}
	after.read(s.silent)
	s.remember(after)
	return versions, nil
}

// commitRoot writes ops, none of which is stored in a Pod, provided that the root is still as in c. It adds the new
// versions to versions and returns the resulting cut.
func (s *Store) commitRoot(ctx context.Context, c *cut, ops []dcs.Op, versions map[string]uint64) (*cut, error) {
	sent := s.clock.Now()
	next, change := s.plan(c, ops, versions)
	c, err := s.prepare(ctx, c, next)
	if err != nil {
		return nil, err
	}
	change[bookName] = new(next.encode())
	o, err := s.write(ctx, root, c.objects[root], change, s.addresses(c, next, ops))
	if err != nil {
		return nil, err
	}
	if _, sign := change[renewed]; sign {
		s.shown(next.Keys[leader].Session, sent)
	}
	s.point(next)
	after := c.with(root, o)
	after.book = next
	if after, err = s.finish(ctx, after); err != nil {
		return nil, err
	}
	after.read(s.silent)
	return after, nil
}

// finish is settle for a transaction that was decided a moment ago: it has happened, whatever becomes of the rest.
func (s *Store) finish(ctx context.Context, c *cut) (*cut, error) {
	c, err := s.settle(ctx, c)
	if errors.Is(err, errStale) { // somebody else has done it, or goes on with it
		c, err = s.look(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: it was decided, but not all is written: %w", dcs.ErrUnknown, err)
	}
	return c, nil
}

// plan is the next book, and the other annotations of the root that change.
func (s *Store) plan(c *cut, ops []dcs.Op, versions map[string]uint64) (book, map[string]*string) {
	next := book{Last: c.book.number(), Keys: make(map[string]entry), Ahead: make(map[string]map[string]*string)}
	for key, e := range c.book.Keys {
		switch p, ok := known[key]; {
		case ok && e.Sum != p.sum(c.annotations(p.object)): // somebody else has written it since
		case e.Session != "" && !c.lives(e.Session): // it has gone with its session
			ops = append([]dcs.Op{dcs.Delete(key)}, ops...)
		default:
			next.Keys[key] = e
		}
	}
	change, ttl := make(map[string]*string), c.silence(ops)
	for _, o := range ops {
		delete(next.Keys, o.Key)
		value := append([]byte{}, o.Value...) // not nil
		e := entry{Version: next.Last, Session: o.Session, Value: &value}
		if p, ok := known[o.Key]; ok {
			set := change
			if p.object != root {
				if next.Ahead[p.object] == nil {
					next.Ahead[p.object] = make(map[string]*string)
				}
				set = next.Ahead[p.object]
			}
			putKnown(c, p, o, set, &e, ttl)
		}
		if !o.Delete {
			next.Keys[o.Key], versions[o.Key] = e, next.Last
		}
	}
	if _, ok := versions["lease"]; ok {
		s.renewLeader(c, next, change, ttl)
	}
	maps.DeleteFunc(next.Ahead, func(_ string, set map[string]*string) bool { return len(set) == 0 })
	if len(next.Ahead) > 0 {
		next.At = next.Last
	}
	return next, change
}

// putKnown puts an operation on a key that Patroni knows into the annotations of its object, and completes its entry.
func putKnown(c *cut, p place, o dcs.Op, set map[string]*string, e *entry, ttl *string) {
	if o.Delete {
		was := c.annotations(p.object)
		for _, f := range p.fields {
			if _, there := was[f.name]; there {
				set[f.name] = nil
			}
		}
		return
	}
	maps.Copy(set, p.encode(o.Value))
	if o.Key == leader {
		acquire(c.objects[root].Metadata.Annotations, o, ttl, set)
	}
	after := changed(c.annotations(p.object), set)
	e.Sum = p.sum(after)
	if value, ok := p.decode(after); ok && bytes.Equal(value, o.Value) {
		e.Value = nil
	}
}

// isoTime is a moment as Patroni writes it.
func isoTime() *string { return new(time.Now().UTC().Format("2006-01-02T15:04:05.000000-07:00")) }

// acquire tells Patroni's members of a new leader, in the way that they count them: who follows a leader that gave the
// lead back is another one, and who puts the key once more has led all the time.
func acquire(was map[string]string, o dcs.Op, ttl *string, set map[string]*string) {
	now := isoTime()
	set[acquired], set[renewed], set[leaseFor] = now, now, ttl
	n, err := strconv.Atoi(was[transitions])
	switch since, there := was[acquired]; {
	case err != nil: // nobody has led yet
	case was[leader] != string(o.Value):
		n++
	case there:
		set[acquired] = &since
	}
	set[transitions] = new(strconv.Itoa(n))
}

// renewLeader tells Patroni's members that the leader lives, whenever the lease is renewed: they have no other sign.
func (s *Store) renewLeader(c *cut, next book, change map[string]*string,
	ttl *string) {
	e, ok := next.Keys[leader]
	_, put := change[leader]
	if put || !ok || s.own(e.Session) == nil || c.items[leader].Version != dcs.Version(e.Version) {
		return
	}
	change[renewed] = isoTime()
	if *ttl != c.objects[root].Metadata.Annotations[leaseFor] {
		change[leaseFor] = ttl
	}
	e.Sum = known[leader].sum(changed(c.objects[root].Metadata.Annotations, change))
	next.Keys[leader] = e
}

// own is a session of this Store; nil: it is none, or has ended.
func (s *Store) own(id string) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mine[id]
}

// writeMember puts or deletes the key of a member that is a Pod, if nobody has since it was read: a request that was
// given up may still arrive, and must not bring an old state back.
func (s *Store) writeMember(ctx context.Context, c *cut, o dcs.Op, versions map[string]uint64) (object, error) {
	name, _ := c.pod(o.Key)
	was := c.pods[name].Metadata.Annotations
	path := "/metadata/annotations/"
	test := step{Op: "test", Path: path + bookName}
	if text, ok := was[bookName]; ok {
		test.Value = text
	}
	all := []step{test}
	if o.Delete {
		for _, annotation := range []string{status, bookName} {
			if _, there := was[annotation]; there {
				all = append(all, step{Op: "remove", Path: path + annotation})
			}
		}
	} else {
		text := strings.ToValidUTF8(string(o.Value), "?")
		e := entry{Version: uint64(time.Now().UnixMicro()), Session: o.Session, Sum: short(memberSum(text))}
		if text != string(o.Value) {
			e.Value = &o.Value
		}
		if len(was) == 0 {
			all = []step{{Op: "test", Path: path[:len(path)-1]}, {Op: "add", Path: path[:len(path)-1], Value: struct{}{}}}
		}
		all = append(all, step{Op: "add", Path: path + status, Value: text}, step{Op: "add", Path: path + bookName,
			Value: book{Last: e.Version, Keys: map[string]entry{name: e}, Kind: s.kind}.encode()})
		versions[o.Key] = e.Version
	}
	all = append(all, s.labels(c, name, o.Value)...)
	a, err := s.call(ctx, hedged.Fenced, request{method: http.MethodPatch, path: "pods/" + name, format: steps,
		body: all})
	if errors.Is(err, errInvalid) || errors.Is(err, errAbsent) {
		err = fmt.Errorf("%w: %w", errStale, err)
	}
	return a.object, err
}
