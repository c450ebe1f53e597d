package dcstest

import (
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// A history is the calls of several clients, with their start and end times. porcupine checks that it is linearizable:
// that a single copy of the keys would give the same results for some order of the calls that respects those times.
//
// Every put writes a unique value, so the model needs no versions: a condition on the version of value x holds exactly
// while the value is x. A store that reuses a version, checks conditions against stale data or applies half a
// transaction produces a history that no order explains.

// historyKeys are the keys that a history uses.
var historyKeys = [...]string{"a", "members/b", "z"}

// historyState is the value of each key, "" for absent.
type historyState [len(historyKeys)]string

// historyInput is one call: a Read, or a Commit with conditions on some keys and operations on some keys.
type historyInput struct {
	isRead                     bool
	hasCondition, hasOperation [len(historyKeys)]bool
	want                       historyState // the value that each condition requires, "" for absent
	put                        historyState // the new value, "" for a delete
}

func (in historyInput) String() string {
	if in.isRead {
		return "read"
	}
	s := ""
	for i, key := range historyKeys {
		if in.hasCondition[i] {
			s += fmt.Sprintf("if %s is %q ", key, in.want[i])
		}
		if in.hasOperation[i] {
			s += fmt.Sprintf("%s becomes %q ", key, in.put[i])
		}
	}
	return s
}

// conditionsHold reports whether all conditions hold in s.
func (in historyInput) conditionsHold(s historyState) bool {
	for i := range s {
		if in.hasCondition[i] && s[i] != in.want[i] {
			return false
		}
	}
	return true
}

// applyTo returns the state after the call is applied.
func (in historyInput) applyTo(s historyState) historyState {
	for i := range s {
		if in.hasOperation[i] {
			s[i] = in.put[i]
		}
	}
	return s
}

// historyOutput is the result of a call. A call with an unknown outcome may take effect at any later time.
type historyOutput struct {
	seen     historyState // the values that a Read returned
	conflict bool
	unknown  bool
}

func historyModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return historyState{} },
		Step: func(state, input, output any) (bool, any) {
			s, in, out := state.(historyState), input.(historyInput), output.(historyOutput)
			switch {
			case in.isRead:
				return out.seen == s, s
			case !in.conditionsHold(s):
				return out.unknown || out.conflict, s
			case out.conflict:
				return false, s
			default:
				return true, in.applyTo(s)
			}
		},
		DescribeOperation: func(input, output any) string { return fmt.Sprintf("%v: %+v", input, output) },
	}
}

// historyRecorder collects a history.
type historyRecorder struct {
	mu        sync.Mutex
	startedAt time.Time
	ops       []porcupine.Operation
}

// record records a call that started at the time call and has just returned.
func (r *historyRecorder) record(client int, call time.Duration, in historyInput, out historyOutput) {
	end := int64(time.Since(r.startedAt))
	if out.unknown {
		end = math.MaxInt64
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops = append(r.ops, porcupine.Operation{ClientId: client, Input: in, Call: int64(call), Output: out, Return: end})
}

// boundObservedWrites ends each call with an unknown outcome at the first read that returned one of its values. Values
// are unique, so the call had taken effect by then. The search is exponential in the number of calls that never end.
func (r *historyRecorder) boundObservedWrites() {
	for i := range r.ops {
		write := &r.ops[i]
		if !write.Output.(historyOutput).unknown {
			continue
		}
		for _, read := range r.ops {
			seen := read.Output.(historyOutput).seen
			for key, value := range write.Input.(historyInput).put {
				if value != "" && seen[key] == value {
					write.Return = min(write.Return, max(read.Return, write.Call))
				}
			}
		}
	}
}

// checkLinearizable fails the case unless the history is linearizable.
func (e *env) checkLinearizable(rec *historyRecorder) {
	e.Helper()
	rec.boundObservedWrites()
	const timeout = 3 * time.Minute
	switch porcupine.CheckOperationsTimeout(historyModel(), rec.ops, timeout) {
	case porcupine.Ok:
	case porcupine.Illegal:
		for _, op := range rec.ops {
			e.Logf("client %d, %v to %v: %v: %+v", op.ClientId, time.Duration(op.Call), time.Duration(op.Return),
				op.Input, op.Output)
		}
		e.Errorf("the %d calls logged above are not linearizable: no sequential order of them explains their results", len(rec.ops))
	case porcupine.Unknown:
		e.Errorf("the history of %d calls could not be checked in %v", len(rec.ops), timeout)
	}
}
