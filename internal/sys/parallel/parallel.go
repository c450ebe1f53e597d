// Package parallel calls a function concurrently for the elements of a short list, such as the members of a cluster.
package parallel

import "sync"

// Map calls f for each item in a goroutine of its own, waits for all calls, and returns their results in the order of items.
func Map[T, R any](items []T, f func(T) R) []R {
	results := make([]R, len(items))
	var calls sync.WaitGroup
	for i, item := range items {
		calls.Go(func() { results[i] = f(item) })
	}
	calls.Wait()
	return results
}
