package simcluster

import (
	"context"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// violatesS1 runs f as an activity of a healthy member's agent, and reports whether it breaks the scheduler's rules.
func violatesS1(t *testing.T, f func(a *agent)) bool {
	t.Helper()
	scenario := NewScenario(Options{}, true)
	require.NoError(t, scenario.Do("cluster a"))
	w := scenario.World()
	defer w.Close()
	require.Empty(t, w.Violations())

	a := w.Node("a").agent
	a.host.Go(func() { f(a) })
	w.Run(time.Millisecond)
	return slices.ContainsFunc(w.Violations(), func(v Violation) bool { return v.ID == "S1" })
}

// Every method of a simulated dependency that takes a context must detect a caller that has not yielded.
func TestBlockingCallWithoutYield(t *testing.T) {
	dependencies := func(a *agent) []any {
		return []any{a.store, &storeSession{a.store, &session{}}, &controller{a: a, n: a.n}, &guardClient{a, a.guard},
			hostProcesses{a}, peers{a}, stateFiles{a.n}}
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for i, dependency := range dependencies(&agent{}) {
		typ := reflect.TypeOf(dependency)
		for method := range typ.Methods() {
			takesContext := method.Type.NumIn() > 1 && method.Type.In(1) == reflect.TypeFor[context.Context]()
			if !takesContext || method.Name == "Listen" { // Listen only starts a goroutine.
				continue
			}
			detected := violatesS1(t, func(a *agent) {
				a.w.opt.HeartbeatStream = true // WatchHeartbeats does nothing otherwise.
				args := []reflect.Value{reflect.ValueOf(dependencies(a)[i]), reflect.ValueOf(canceled)}
				for j := len(args); j < method.Type.NumIn(); j++ {
					args = append(args, reflect.Zero(method.Type.In(j)))
				}
				method.Func.Call(args)
			})
			require.True(t, detected, "%v.%s does not call checkSchedulerYielded", typ, method.Name)
		}
	}
}

func TestSchedulerRules(t *testing.T) {
	ctx := context.Background()
	always := func() bool { return true }
	require.False(t, violatesS1(t, func(a *agent) { a.host.Call(func() { _, _ = a.store.Read(ctx) }) }))
	require.True(t, violatesS1(t, func(a *agent) { _, _ = a.store.Read(ctx) }))
	require.True(t, violatesS1(t, func(a *agent) { a.host.Call(func() { a.host.Call(func() {}) }) }))
	require.True(t, violatesS1(t, func(a *agent) { a.host.Call(func() { a.host.Await(ctx, time.Second, always) }) }))
}
