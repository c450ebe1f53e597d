package hedged

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"
)

const (
	watchInitialBackoff = 50 * time.Millisecond // before reestablishing a failed watch
	watchMaxBackoff     = 2 * time.Second       // after many consecutive failures
	maxWatchLag         = 2 * time.Second       // how far a watch may lag behind Read
)

// Reasons for reestablishing a watch that has not failed.
var (
	errPreferenceChanged = errors.New("another endpoint is preferred now")
	ErrLagged            = errors.New("the watch lags behind reads")
)

// Watches keeps the watches of one store running at the preferred endpoint.
type Watches[E Endpoint, W comparable] struct {
	// First returns the preferred endpoint and a channel that is closed when another becomes preferred.
	First func() (E, <-chan struct{})

	// Deprioritize moves an endpoint that failed to the end of the list.
	Deprioritize func(e E, why error)

	// Logger receives messages about reestablished watches, prefixed with Name.
	Logger *slog.Logger
	Name   string

	// Closed is canceled when the store is closed, which stops all watches.
	Closed context.Context

	mu  sync.Mutex
	all map[W]*lag
}

// lag tracks how long a watch has been behind the results of Read.
type lag struct {
	seen   int64         // the watch's revision when it fell behind
	since  time.Time     // when it fell behind; zero if it is up to date
	notice chan struct{} // signaled when the lag exceeds maxWatchLag
}

// Keep maintains a watch until ctx is done or the store is closed. serve runs the watch at one endpoint until it fails
// or its context is canceled, which also happens when the preferred endpoint changes. It reports whether the watch was
// established.
func (s *Watches[E, W]) Keep(ctx context.Context, w W, serve func(ctx context.Context, e E) (established bool, err error)) {
	l := &lag{notice: make(chan struct{}, 1)}
	s.mu.Lock()
	if s.all == nil {
		s.all = make(map[W]*lag)
	}
	s.all[w] = l
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.all, w)
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.Closed, cancel)()
	for wait := watchInitialBackoff; ctx.Err() == nil; {
		e, moved := s.First()
		established, err := l.supervise(ctx, moved, func(ctx context.Context) (bool, error) { return serve(ctx, e) })
		if ctx.Err() != nil {
			return
		}
		level := slog.LevelDebug
		if established {
			wait, level = watchInitialBackoff, slog.LevelInfo
		}
		if errors.Is(err, errPreferenceChanged) {
			continue
		}
		s.Logger.Log(ctx, level, s.Name+": reestablishing watch", slog.String("endpoint", e.String()),
			slog.Any("error", err))
		if !errors.Is(err, ErrLagged) {
			s.Deprioritize(e, err)
		}
		Sleep(ctx, wait)
		wait = min(2*wait, watchMaxBackoff)
	}
}

// supervise runs serve and cancels it, with the reason, when the preferred endpoint changes or the watch lags.
func (l *lag) supervise(ctx context.Context, moved <-chan struct{},
	serve func(context.Context) (bool, error)) (established bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-moved:
			cancel(errPreferenceChanged)
		case <-l.notice:
			cancel(ErrLagged)
		case <-ctx.Done():
		}
	}()
	established, err = serve(ctx)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return established, err
}

// Compare reestablishes watches that keep lagging behind Read. A stream can stall, or a query can hang at a partitioned
// server, while everything else works (hazard C4). Compare sends no request. progress returns a watch's revision and
// whether the Read was newer.
func (s *Watches[E, W]) Compare(progress func(W) (seen int64, behind bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for w, l := range s.all {
		switch seen, behind := progress(w); {
		case !behind:
			l.since = time.Time{}
		case l.since.IsZero() || l.seen != seen:
			l.seen, l.since = seen, time.Now()
		case time.Since(l.since) >= maxWatchLag:
			l.since = time.Time{}
			select {
			case l.notice <- struct{}{}:
			default:
			}
		}
	}
}
