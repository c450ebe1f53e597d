package agent

import (
	"context"
	"reflect"
	"testing"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// recordingHost records that the node's lock was released, and skips the call.
type recordingHost struct {
	sched.Host
	released bool
}

func (h *recordingHost) Call(func()) { h.released = true }

// allCapabilities adds the capabilities that the fake lacks.
type allCapabilities struct{ *fakepg.Fake }

func (c allCapabilities) Capabilities() postgres.Capabilities {
	caps := c.Fake.Capabilities()
	caps.TransferWAL = c
	features := feature.Of(caps)
	features.Profile = c
	features.ProbeSessions = c
	features.Logical = c
	caps.Features = features
	caps.WatchExits = c
	caps.StandbySignal = c
	return caps
}

func (allCapabilities) SetStandbySignal(context.Context, bool) error { return nil }

func (allCapabilities) Profile(context.Context) (feature.Profile, error) {
	return feature.Profile{}, nil
}

func (allCapabilities) ProbeSession(context.Context) feature.SessionResult {
	return feature.SessionResult{}
}

func (allCapabilities) BlockSlots(context.Context, []string) error { return nil }

func (allCapabilities) StoredLogicalSlots() ([]string, error) { return nil, nil }

func (allCapabilities) SynchronizeSubscriptions(context.Context) error { return nil }

func (allCapabilities) AwaitExit(context.Context, postgres.Status) error { return nil }

func (allCapabilities) ReadWAL(context.Context, wal.Position, wal.LSN) ([]byte, error) {
	return nil, nil
}

func (allCapabilities) AppendWAL(context.Context, wal.Position, wal.LSN, []byte) error { return nil }

// TestAdaptersReleaseTheLock checks that no adapter embeds what it wraps, and that every method that takes a context
// goes through Host.Call.
func TestAdaptersReleaseTheLock(t *testing.T) {
	host := &recordingHost{}
	adapters := []any{storeAdapter{host: host}, sessionAdapter{host: host}, guardAdapter{host: host},
		sched.NewPostgres(host, allCapabilities{fakepg.NewFake()}), diskAdapter{host: host}}
	for _, adapter := range adapters {
		value := reflect.ValueOf(adapter)
		typ := value.Type()
		for field := range reflect.Indirect(value).Type().Fields() {
			if field.Anonymous {
				t.Errorf("%v embeds %v", typ, field.Type)
			}
		}
		for i := range typ.NumMethod() {
			method := value.Method(i)
			signature := method.Type()
			if signature.NumIn() == 0 || signature.In(0) != reflect.TypeFor[context.Context]() {
				continue
			}
			args := []reflect.Value{reflect.ValueOf(t.Context())}
			for j := 1; j < signature.NumIn(); j++ {
				args = append(args, reflect.Zero(signature.In(j)))
			}
			host.released = false
			method.Call(args)
			if !host.released {
				t.Errorf("%v.%s blocks with the node's lock held", typ, typ.Method(i).Name)
			}
		}
	}
}
