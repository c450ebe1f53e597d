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

// modelState is the value of each key, "" for absent.
type modelState [len(historyKeys)]string

// modelInput is one call: a Read, or a Commit with conditions on some keys and operations on some keys.
type modelInput struct {
	isRead                     bool
	hasCondition, hasOperation [len(historyKeys)]bool
	want                       modelState // the value that each condition requires, "" for absent
	put                        modelState // the new value, "" for a delete
}

func (in modelInput) String() string {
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
func (in modelInput) conditionsHold(s modelState) bool {
	for i := range s {
		if in.hasCondition[i] && s[i] != in.want[i] {
			return false
		}
	}
	return true
}

// applyTo returns the state after the call is applied.
func (in modelInput) applyTo(s modelState) modelState {
	for i := range s {
		if in.hasOperation[i] {
			s[i] = in.put[i]
		}
	}
	return s
}

// modelOutput is the result of a call. A call with an unknown outcome may take effect at any later time.
type modelOutput struct {
	seen     modelState // the values that a Read returned
	conflict bool
	unknown  bool
}

func linearizabilityModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return modelState{} },
		Step: func(state, input, output any) (bool, any) {
			s, in, out := state.(modelState), input.(modelInput), output.(modelOutput)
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
func (r *historyRecorder) record(client int, call time.Duration, in modelInput, out modelOutput) {
	end := int64(time.Since(r.startedAt))
	if out.unknown {
		end = math.MaxInt64
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops = append(r.ops, porcupine.Operation{ClientId: client, Input: in, Call: int64(call), Output: out, Return: end})
}

// boundUnknownWritesByFirstRead ends each call with an unknown outcome at the first read that returned one of its
// values. Values are unique, so the call had taken effect by then. The search is exponential in the number of calls
// that never end.
func (r *historyRecorder) boundUnknownWritesByFirstRead() {
	for i := range r.ops {
		write := &r.ops[i]
		if !write.Output.(modelOutput).unknown {
			continue
		}
		for _, read := range r.ops {
			seen := read.Output.(modelOutput).seen
			for key, value := range write.Input.(modelInput).put {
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
	rec.boundUnknownWritesByFirstRead()
	const timeout = 3 * time.Minute
	switch porcupine.CheckOperationsTimeout(linearizabilityModel(), rec.ops, timeout) {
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
