package ctl

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/postgres"
)

// memberTask is a long operation on a member, such as a clone or a rewind.
type memberTask struct {
	member, task string
	progress     *postgres.Progress // nil if the task does not report any
}

// fetchRunningTasks returns the tasks that are running on the members. It queries them, because tasks are not in the DCS.
func (s *session) fetchRunningTasks(ctx context.Context, members ...admin.Member) (tasks []memberTask) {
	for _, live := range s.admin.Poll(ctx, members...) {
		if live.Task != "" || live.Progress != nil {
			tasks = append(tasks, memberTask{live.Name, live.Task, live.Progress})
		}
	}
	return tasks
}

// printProgress prints the progress of members that prepare a switchover or restart, or are being initialized, cloned,
// rewound or recovered.
func (s *session) printProgress(ctx context.Context) {
	if text := s.status.DescribeUpgrade(); text != "" {
		s.app.printTableFootnote(" Major upgrade: ", text)
	}
	if text := s.status.DescribeRestore(); text != "" {
		s.app.printTableFootnote(" Restore in place: ", text)
	}
	for _, m := range s.status.Members {
		if m.Preparing != "" {
			s.app.printTableFootnote(" Progress on "+m.Name+": ", "preparing the "+m.Preparing)
		}
	}
	busy := slices.DeleteFunc(slices.Clone(s.status.Members), func(m admin.Member) bool {
		return !slices.Contains([]admin.State{admin.StateCreatingReplica, admin.StateInitializing, admin.StateStopped,
			admin.StateCrashed, admin.StateStarting}, m.State)
	})
	for _, t := range s.fetchRunningTasks(ctx, busy...) {
		if t.progress == nil {
			continue
		}
		s.app.printTableFootnote(" Progress on "+t.member+": ", t.describe(s.app.IsTerminal))
		if t.progress.Failed != "" {
			s.app.printTableFootnote("   Earlier methods failed: ", t.progress.Failed)
		}
	}
}

// percent returns how much of the task is done, and false if that is unknown.
func (t memberTask) percent() (int, bool) {
	p := t.progress
	if p == nil || p.TotalBytes == 0 {
		return 0, false
	}
	return int(100 * min(p.DoneBytes, p.TotalBytes) / p.TotalBytes), true // the total is an estimate
}

// describe names the task and gives its progress, optionally with a bar.
func (t memberTask) describe(bar bool) string {
	name := t.task
	if t.progress != nil {
		name = cmp.Or(t.progress.Method, name)
	}
	percent, known := t.percent()
	if !known {
		return name + t.timeLeftSuffix()
	}
	amount := fmt.Sprintf("%d of %d MB (%d%%)", t.progress.DoneBytes>>20, t.progress.TotalBytes>>20, percent) + t.timeLeftSuffix()
	if !bar {
		return name + ", " + amount
	}
	const width = 20
	return fmt.Sprintf("%s [%-*s] %s", name, width, strings.Repeat("#", percent*width/100), amount)
}

// timeLeftSuffix returns the estimated remaining time as a suffix, or "" if there is no estimate or it has passed.
func (t memberTask) timeLeftSuffix() string {
	if t.progress == nil {
		return ""
	}
	left := time.Until(t.progress.EstimatedEnd)
	if left <= 0 {
		return ""
	}
	return ", about " + humanize.Duration(left) + " left"
}

// progressDisplay shows the tasks that a command waits for. On a terminal it redraws one bar per member. Otherwise it
// prints a line for each new task and for every ten percent. In patronictl mode it prints nothing.
type progressDisplay struct {
	app          *app
	drawnLines   int             // lines on the terminal
	printedSteps map[string]bool // steps that were printed
}

func newProgressDisplay(a *app) *progressDisplay {
	return &progressDisplay{app: a, printedSteps: map[string]bool{}}
}

// show replaces the display with the given tasks.
func (d *progressDisplay) show(tasks []memberTask) {
	if d.app.patronictlMode {
		return
	}
	d.erase()
	for _, t := range tasks {
		percent, _ := t.percent()
		step := fmt.Sprint(t.member, "/", t.task, "/", percent/10)
		switch {
		case d.app.canRedraw():
			d.app.printLine("%s: %s", t.member, t.describe(true))
			d.drawnLines++
		case !d.printedSteps[step]:
			d.app.printLine("%s: %s", t.member, t.describe(false))
			d.printedSteps[step] = true
		}
	}
}

// erase removes the bars from the terminal. Call it before printing anything else.
func (d *progressDisplay) erase() {
	if d.drawnLines > 0 {
		fmt.Fprintf(d.app.Out, "\x1b[%dA\r\x1b[J", d.drawnLines)
		d.drawnLines = 0
	}
}
