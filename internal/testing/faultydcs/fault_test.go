package faultydcs_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// put stores value under k.
func put(t *testing.T, s dcs.Store, value string) {
	t.Helper()
	if _, err := s.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{dcs.Put("k", []byte(value))}}); err != nil {
		t.Fatal(err)
	}
}

// value returns what s reads under k, or "-" when it is absent.
func value(t *testing.T, s dcs.Store) string {
	t.Helper()
	snap, err := s.Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	it, ok := snap.Item("k")
	if !ok {
		return "-"
	}
	return string(it.Value)
}

// For each fault, check the error of a commit and whether the commit was applied.
func TestFaultsOfCommit(t *testing.T) {
	for name, c := range map[string]struct {
		fault faultydcs.Fault
		want  error
		now   string // the value right after
		later string // the value after DeliverLate
	}{
		"refuse":       {faultydcs.Refuse, faultydcs.ErrRefused, "old", "old"},
		"hang":         {faultydcs.Hang, dcs.ErrUnknown, "old", "old"},
		"mute":         {faultydcs.DropResponse, dcs.ErrUnknown, "new", "new"},
		"lose request": {faultydcs.LoseRequest, dcs.ErrUnknown, "old", "old"},
		"lose reply":   {faultydcs.LoseReply, dcs.ErrUnknown, "new", "new"},
		"late":         {faultydcs.DelayRequest, dcs.ErrUnknown, "old", "new"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := faultydcs.NewServer(memory.NewManualClock())
				faulty, other := srv.Open("p"), srv.Open("p")
				put(t, other, "old")
				faulty.Inject(c.fault, 1, dcsclient.CallCommit)
				if got := value(t, faulty); got != "old" {
					t.Errorf("a Read, to which the fault does not apply, shows %q", got)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err := faulty.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("k", []byte("new"))}})
				if !errors.Is(err, c.want) || (errors.Is(c.want, faultydcs.ErrRefused) && errors.Is(err, dcs.ErrUnknown)) {
					t.Errorf("Commit: %v, want %v", err, c.want)
				}
				if got := value(t, other); got != c.now {
					t.Errorf("the value is %q, want %q", got, c.now)
				}
				faulty.DeliverLate()
				if got := value(t, other); got != c.later {
					t.Errorf("afterwards the value is %q, want %q", got, c.later)
				}
				put(t, faulty, "newer") // the fault is used up
			})
		})
	}
}

func TestStaleRead(t *testing.T) {
	srv := faultydcs.NewServer(memory.NewManualClock())
	s, other := srv.Open("p"), srv.Open("p")
	put(t, other, "1")
	s.Inject(faultydcs.Stale, 2)
	put(t, other, "2")
	for i, want := range []string{"1", "1", "2"} {
		if got := value(t, s); got != want {
			t.Errorf("read %d: %q, want %q", i+1, got, want)
		}
	}
	if got := value(t, other); got != "2" {
		t.Errorf("the other store reads %q", got)
	}
	srv.Inject(faultydcs.Stale, 1)
	put(t, other, "3")
	if got := value(t, s); got != "2" {
		t.Errorf("with a stale server: %q, want 2", got)
	}
}

func TestFaultsUntilClear(t *testing.T) {
	srv := faultydcs.NewServer(memory.NewManualClock())
	s := srv.Open("p")
	ses, err := s.OpenSession(t.Context(), time.Second)
	if err != nil {
		t.Fatal(err)
	}
	s.Inject(faultydcs.Refuse, 0)
	_, readErr := s.Read(t.Context())
	_, watchErr := s.Watch(t.Context())
	_, openErr := s.OpenSession(t.Context(), time.Second)
	for what, err := range map[string]error{
		"Read": readErr, "Watch": watchErr, "OpenSession": openErr,
		"Renew": ses.Renew(t.Context()), "Close": ses.Close(t.Context()),
	} {
		if !errors.Is(err, faultydcs.ErrRefused) {
			t.Errorf("%s: %v", what, err)
		}
	}
	s.Clear()
	if err := ses.Renew(t.Context()); err != nil {
		t.Error(err)
	}
}
