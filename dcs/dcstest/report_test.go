package dcstest

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
)

// With only Open, the report lists every case that cannot run and its missing hook.
func TestReportOfASmallHarness(t *testing.T) {
	clock := memory.NewManualClock()
	srv := faultydcs.NewServer(clock)
	r := Run(t, Harness{Open: func(_ testing.TB, prefix string) dcs.Store {
		return srv.Open(prefix)
	}, Advance: clock.Advance})
	missing := slices.Sorted(maps.Keys(r.NotRun))
	if want := []string{"Block", "Connections", "DropReplies", "LoseLeader", "NewProxyHarness", "Refuse",
		"Restart"}; !slices.Equal(missing, want) {
		t.Errorf("missing are %q, want %q", missing, want)
	}
	n := r.Cases
	for _, cases := range r.NotRun {
		n += len(cases)
	}
	if all := len(allCases()); n != all {
		t.Errorf("%d of %d cases ran or were listed as skipped", n, all)
	}
	text := r.String()
	for _, want := range []string{"sessions of 1ms or more", "values of 1048576 bytes",
		"no Restart: Restart/DataAndSessionsStay", "keeps a session at least"} {
		if !strings.Contains(text, want) {
			t.Errorf("the report lacks %q:\n%s", want, text)
		}
	}
}

// A restartable store without a network has no missing cases. Hooks that it does provide are used.
func TestReportWithoutANetwork(t *testing.T) {
	clock := memory.NewManualClock()
	srv := faultydcs.NewServer(clock)
	h := Harness{Open: func(_ testing.TB, prefix string) dcs.Store { return srv.Open(prefix) }, Advance: clock.Advance,
		Restart: func(testing.TB) { srv.Restart() }, SingleServer: true, NoNetwork: true, RaceDuration: 100 * time.Millisecond}
	r := Run(t, h)
	if len(r.NotRun) > 0 {
		t.Errorf("not run: %v", r.NotRun)
	}
	if h.isExemptFrom("Restart") {
		t.Error("a harness must not be exempt from the restart cases")
	}
}

// Proxies provide all network hooks.
func TestProxiesFillTheHarness(t *testing.T) {
	h := NewProxyHarness(t, []string{"127.0.0.1:1"}, nil)
	if got := h.firstMissingHook("Block DropReplies Refuse NewProxyHarness Connections"); got != "" {
		t.Errorf("a proxy does not provide %s", got)
	}
}
