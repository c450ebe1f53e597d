//go:build linux

package rewind

import (
	"testing"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestFindFork(t *testing.T) {
	history := func(tip wal.Timeline, switches ...wal.Switch) wal.History {
		return wal.History{Tip: tip, Switches: switches}
	}
	line := func(at wal.LSN, h wal.History) postgres.TimelineInfo {
		return postgres.TimelineInfo{Position: wal.Position{Timeline: h.Tip, LSN: at}, History: h}
	}
	cases := []struct {
		name     string
		local    wal.History
		end      wal.Position
		source   postgres.TimelineInfo
		fork     wal.Position
		diverged bool
		fails    bool
	}{
		{"ancestor", history(1), wal.Position{Timeline: 1, LSN: 90},
			line(200, history(2, wal.Switch{Timeline: 1, LSN: 100})), wal.Position{Timeline: 1, LSN: 90}, false, false},
		{"at the fork", history(1), wal.Position{Timeline: 1, LSN: 100},
			line(200, history(2, wal.Switch{Timeline: 1, LSN: 100})), wal.Position{Timeline: 1, LSN: 100}, false,
			false},
		{"beyond the fork", history(1), wal.Position{Timeline: 1, LSN: 101},
			line(200, history(2, wal.Switch{Timeline: 1, LSN: 100})), wal.Position{Timeline: 1, LSN: 100}, true, false},
		{"two branches", history(3, wal.Switch{Timeline: 1, LSN: 100}), wal.Position{Timeline: 3, LSN: 150},
			line(200, history(2, wal.Switch{Timeline: 1, LSN: 120})), wal.Position{Timeline: 1, LSN: 100}, true, false},
		{"source never left", history(2, wal.Switch{Timeline: 1, LSN: 100}), wal.Position{Timeline: 2, LSN: 150},
			line(120, history(1)), wal.Position{Timeline: 1, LSN: 100}, true, false},
		{"same timeline, behind", history(2), wal.Position{Timeline: 2, LSN: 150}, line(200, history(2)),
			wal.Position{Timeline: 2, LSN: 150}, false, false},
		{"same timeline, ahead", history(2), wal.Position{Timeline: 2, LSN: 250}, line(200, history(2)), wal.Position{},
			false, true},
		{"nothing in common", history(7), wal.Position{Timeline: 7, LSN: 250},
			line(200, history(2, wal.Switch{Timeline: 1, LSN: 100})), wal.Position{}, false, true},
	}
	for _, c := range cases {
		fork, diverged, err := findFork(c.local, c.end, c.source)
		if (err != nil) != c.fails || !c.fails && (fork != c.fork || diverged != c.diverged) {
			t.Errorf("%s: %v %v %v", c.name, fork, diverged, err)
		}
	}
}
