package dcstest

import (
	"reflect"
	"runtime/pprof"
	"strings"

	"github.com/pgregent/pgregent/internal/testing/faultproxy"
)

// storeGoroutines returns the stacks of all goroutines that may belong to a Store, keyed by goroutine ID.
func (e *env) storeGoroutines() map[string]string {
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 2) // writing to a Builder cannot fail
	all := make(map[string]string)
	for stack := range strings.SplitSeq(stacks.String(), "\n\n") {
		head, _, _ := strings.Cut(stack, " [") // "goroutine 12"
		if !e.isHarnessGoroutine(stack) {
			all[head] = stack
		}
	}
	return all
}

// isHarnessGoroutine reports whether a goroutine belongs to the test runner, a Proxy or the server.
func (e *env) isHarnessGoroutine(stack string) bool {
	marks := []string{"testing.(*T).Run(", "testing.runTests", reflect.TypeFor[faultproxy.Proxy]().PkgPath() + "."}
	for _, mark := range append(marks, e.h.Ignore...) {
		if strings.Contains(stack, mark) {
			return true
		}
	}
	return false
}

// wantNoNewGoroutines asserts that all goroutines that are not in before exit soon.
func (e *env) wantNoNewGoroutines(before map[string]string) {
	e.Helper()
	var left []string
	gone := func() bool {
		left = left[:0]
		for number, stack := range e.storeGoroutines() {
			if _, ok := before[number]; !ok {
				left = append(left, stack)
			}
		}
		return len(left) == 0
	}
	e.Cleanup(func() {
		if e.Failed() && len(left) > 0 {
			e.Logf("leaked goroutines:\n%s", strings.Join(left, "\n\n"))
		}
	})
	e.eventually(e.h.CallTimeout, "all goroutines of a closed client exit", gone)
}
