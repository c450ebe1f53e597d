package hedged

import (
	"slices"
	"sync"
)

// EndpointOrder holds the endpoints of a DCS in order of preference. Its methods fit the fields of Caller and Watches.
type EndpointOrder[E comparable] struct {
	mu               sync.Mutex
	list             []E
	preferredChanged chan struct{} // closed when the preferred endpoint changes
}

// NewEndpointOrder returns an EndpointOrder that starts with the given list.
func NewEndpointOrder[E comparable](list []E) *EndpointOrder[E] {
	return &EndpointOrder[E]{list: list, preferredChanged: make(chan struct{})}
}

// All returns the endpoints, the preferred one first.
func (o *EndpointOrder[E]) All() []E {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.list)
}

// Preferred returns the preferred endpoint and a channel that is closed when another becomes preferred.
func (o *EndpointOrder[E]) Preferred() (E, <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.list[0], o.preferredChanged
}

// Deprioritize moves e to the end of the list.
func (o *EndpointOrder[E]) Deprioritize(e E, _ error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	i := slices.Index(o.list, e)
	o.list = append(slices.Delete(o.list, i, i+1), e)
	if i == 0 && len(o.list) > 1 {
		close(o.preferredChanged)
		o.preferredChanged = make(chan struct{})
	}
}
