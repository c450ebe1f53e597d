package fakepg_test

import (
	"context"
	"errors"
	"reflect"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/postgres"
)

// launch configures and starts a Fake.
func launch(t *testing.T, f *fakepg.Fake, role postgres.Role, up string) *fakepg.FakeProcess {
	t.Helper()
	ctx := t.Context()
	if _, err := f.Configure(ctx, postgres.Settings{}, role,
		postgres.Upstream{Name: up, Host: up, Port: 5432}); err != nil {
		t.Fatal(err)
	}
	command, err := f.Command(ctx, role)
	if err != nil {
		t.Fatal(err)
	}
	p, err := f.Launch(command)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.WaitAccepting(ctx, 0); err != nil {
		t.Fatal(err)
	}
	return p
}

// TestFakeLife takes two fakes through a failover and back.
func TestFakeLife(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		a, b := fakepg.NewFake(), fakepg.NewFake()
		fakepg.ConnectPeers(map[string]*fakepg.Fake{"a": a, "b": b})
		if st := a.Observe(ctx); st.Data != postgres.DataEmpty || !errors.Is(st.Err, postgres.ErrNotRunning) {
			t.Errorf("initial status: %+v", st)
		}
		if err := a.Initdb(ctx, nil); err != nil {
			t.Fatal(err)
		}
		a.UpdateState(func(s *fakepg.FakeState) { s.StartupDelay = time.Second })
		pa := launch(t, a, postgres.RolePrimary, "")
		if err := b.Clone(ctx, postgres.Source{Name: "a"}, nil); err != nil {
			t.Fatal(err)
		}
		launch(t, b, postgres.RoleReplica, "a")
		a.WriteWAL(100)
		sa, sb := a.Observe(ctx), b.Observe(ctx)
		if sa.Role != postgres.RolePrimary || !sb.Streaming || sb.Replayed != sa.Current {
			t.Errorf("primary %+v, replica %+v", sa, sb)
		}
		b.UpdateState(func(s *fakepg.FakeState) { s.Partitioned = true })
		a.WriteWAL(50)
		pa.Signal(syscall.SIGKILL)
		<-pa.Exited()
		if err := b.Promote(ctx, "", 0); err != nil {
			t.Fatal(err)
		}
		b.UpdateState(func(s *fakepg.FakeState) { s.Partitioned = false })
		end, err := a.WALEnd(ctx)
		info, err2 := a.Identify(ctx, postgres.Source{Name: "b"})
		if err := errors.Join(err, err2); err != nil {
			t.Fatal(err)
		}
		fork := info.History.Switches[0]
		if end.LSN-fork.LSN != 50 || info.Position.Timeline != 2 {
			t.Errorf("end %+v, timeline %+v", end, info)
		}
		if err := a.Rewind(ctx, postgres.Source{Name: "b"}, nil); err != nil {
			t.Fatal(err)
		}
		launch(t, a, postgres.RoleReplica, "b")
		if st := a.Observe(ctx); !st.Streaming || st.Timeline != 2 {
			t.Errorf("after the rewind: %+v", st)
		}
	})
}

// TestFakeFaults covers FailMethod, DelayMethod, Calls and the states of an unresponsive server.
func TestFakeFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := fakepg.NewFake()
		broken := errors.New("broken")
		f.FailMethod("Initdb", broken)
		if err := f.Initdb(t.Context(), nil); !errors.Is(err, broken) {
			t.Errorf("initdb: %v", err)
		}
		f.FailMethod("Initdb", nil)
		if err := f.Initdb(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		f.UpdateState(func(s *fakepg.FakeState) { s.StartupDelay = time.Minute })
		command, err := f.Command(t.Context(), postgres.RolePrimary)
		if err != nil {
			t.Fatal(err)
		}
		p, err := f.Launch(command)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Launch(command); err == nil {
			t.Error("two servers run in one directory")
		}
		if st := f.Observe(t.Context()); !errors.Is(st.Err, postgres.ErrStarting) {
			t.Errorf("starting: %v", st.Err)
		}
		f.DelayMethod("Promote", time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := f.Promote(ctx, "", 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("promote: %v", err)
		}
		f.UpdateState(func(s *fakepg.FakeState) { s.Hung, s.StartupDelay = true, 0 })
		p.Signal(syscall.SIGQUIT)
		if st := f.Observe(t.Context()); st.Responding || errors.Is(st.Err, postgres.ErrNotRunning) {
			t.Errorf("hung: %+v", st)
		}
		p.Signal(syscall.SIGKILL)
		if _, err := f.SyncSlots(t.Context(), postgres.DesiredSlots{}); !errors.Is(err, postgres.ErrNotRunning) {
			t.Errorf("slots: %v", err)
		}
		var methods []string
		for _, c := range f.Calls() {
			methods = append(methods, c.Method)
		}
		if want := []string{"Initdb", "Initdb", "Command", "Promote", "SyncSlots"}; !reflect.DeepEqual(methods, want) {
			t.Errorf("calls %v, want %v", methods, want)
		}
	})
}
