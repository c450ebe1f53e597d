package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/internal/rest"
)

const (
	// rollingPollInterval is the time between reads of the DCS while the command follows a rolling restart.
	rollingPollInterval = 250 * time.Millisecond
	// flushRollingRestart is the argument of flush that cancels a rolling restart.
	flushRollingRestart = "rolling-restart"
)

// rollingOptions are the options of restart that apply only to a rolling restart.
type rollingOptions struct{ enabled, allowDegraded, noWait bool }

func (r *rollingOptions) addFlags(a *app, c *cobra.Command) {
	if a.patronictlMode {
		return
	}
	f := c.Flags()
	f.BoolVar(&r.enabled, "rolling", false, "restart all members one at a time, and the leader by a switchover")
	f.BoolVar(&r.allowDegraded, "allow-degraded", false, "with --rolling, allow the restart of the only synchronous standby")
	f.BoolVar(&r.noWait, "no-wait", false, "with --rolling, return as soon as the request is stored")
	f.Lookup("pending").Usage += ", or with --rolling, newer binaries"
	f.Lookup("timeout").Usage += ";\nwith --rolling, stop if a member takes longer (default 600)"
}

// validate rejects the options that do not apply to the chosen kind of restart.
func (r rollingOptions) validate(q restartOptions, names []string, role roleFlag) error {
	selectsMembers := len(names) > 0 || role != "any" || q.anyMember || q.belowPGVersion != ""
	switch {
	case !r.enabled && (r.allowDegraded || r.noWait):
		return usageError{errors.New("--allow-degraded and --no-wait require --rolling")}
	case r.enabled && selectsMembers:
		return usageError{errors.New("--rolling cannot be combined with member names, --role, --any or --pg-version; " +
			"use --pending to restart only the members that need it")}
	}
	return nil
}

// rollingRestart shows the steps of a rolling restart, requests it, and follows its progress.
func (s *session) rollingRestart(ctx context.Context, q restartOptions, r rollingOptions, o actionOptions) error {
	a := s.app
	at, err := a.parseOrAskTime(q.scheduledAt, false, "")
	if err != nil {
		return err
	}
	when := ""
	if !at.IsZero() {
		when = cluster.ISOFormat(at)
	}
	body, err := q.requestBody(when)
	if err != nil {
		return err
	}
	body["allow_degraded"] = r.allowDegraded
	body["dry_run"] = true
	status, err := s.postRollingRestart(ctx, body)
	if err != nil {
		return err
	}
	a.printRollingPlan(s.clusterState, status, o.isDryRun)
	plan := map[string]interruption{}
	for _, step := range status.Remaining {
		plan[step.Member] = restarted
		if step.Method == cluster.RestartBySwitchover {
			plan[step.Member] = demoted
			s.warnOfUnreadySlots(ctx, leaderChange{leader: step.Member})
		}
	}
	s.warnOfImpact(ctx, plan)
	if o.isDryRun {
		return nil
	}
	if !o.force {
		if err := a.confirmOrAbort("Are you sure you want to restart the cluster "+s.config.Scope+"?", "Aborted rolling restart"); err != nil {
			return err
		}
	}
	delete(body, "dry_run")
	if status, err = s.postRollingRestart(ctx, body); err != nil {
		return err
	}
	switch {
	case when != "":
		a.printOutcome("Success: rolling restart scheduled for %s", when)
		return nil
	case r.noWait:
		a.printOutcome("Success: rolling restart started; `pgregent list` shows its progress")
		return nil
	}
	a.printLine("The rolling restart continues if this command is interrupted; `pgregent flush %s` cancels it.", flushRollingRestart)
	return s.followRollingRestart(ctx, status.RequestedAt)
}

// callRollingRestart sends a request to the first pgregent member that responds, and returns the body of a successful
// response.
func (s *session) callRollingRestart(ctx context.Context, method string, body any) (string, error) {
	failure := errors.New("no member runs pgregent, and Patroni does not carry out rolling restarts")
	for _, m := range s.membersLeaderFirst() {
		if m.Pgregent == "" {
			continue
		}
		code, text, err := s.callMember(ctx, m, method, rest.RollingRestartPath, body, memberTimeout)
		switch {
		case err != nil:
			fmt.Fprintf(s.app.Err, "Member %s is not accessible: %v\n", m.Name, err)
			failure = errors.New("no member is accessible")
		case code >= http.StatusBadRequest:
			return "", fmt.Errorf("%s refused the request with status code %d: %s", m.Name, code, text)
		default:
			return text, nil
		}
	}
	return "", failure
}

func (s *session) postRollingRestart(ctx context.Context, body map[string]any) (status api.RollingRestartStatus, err error) {
	text, err := s.callRollingRestart(ctx, http.MethodPost, body)
	if err != nil {
		return status, err
	}
	if err := json.Unmarshal([]byte(text), &status); err != nil {
		return status, fmt.Errorf("cannot parse the response to POST %s: %w", rest.RollingRestartPath, err)
	}
	return status, nil
}

func (a *app) printRollingPlan(c cluster.Cluster, status api.RollingRestartStatus, isDryRun bool) {
	for i, step := range status.Remaining {
		if isDryRun {
			a.printDryRun("%s", describeRestartStep(c, step))
		} else {
			a.printLine("%d. %s", i+1, describeRestartStep(c, step))
		}
	}
	if len(status.Remaining) == 0 {
		a.printLine("No member reports that it needs a restart.")
	}
	if !status.ScheduledAt.IsZero() {
		a.printLine("The steps are chosen again at %s.", formatTime(status.ScheduledAt))
	}
	if status.Warning != "" {
		a.printPlanWarning(status.Warning)
	}
}

func describeRestartStep(c cluster.Cluster, step api.RestartStep) string {
	switch step.Method {
	case cluster.RestartBySwitchover:
		return "switch over from " + step.Member + " and restart it as a standby: writes pause for the switchover"
	case cluster.RestartInPlace:
		return "restart " + step.Member + " in place: it remains the leader, and accepts no writes meanwhile"
	}
	if policy.MayStayDisconnected(c, step.Member) {
		return "restart the delayed standby " + step.Member + " and wait until it is running"
	}
	return "restart the standby " + step.Member + " and wait until it has caught up"
}

// followRollingRestart prints the progress of the rolling restart with the given request time until it ends. The
// leader enforces its timeout. The command gives up only if the record does not change for twice as long.
func (s *session) followRollingRestart(ctx context.Context, requestedAt time.Time) error {
	const continues = "the rolling restart may still be in progress; check `pgregent list`"
	a := s.app
	tick := time.NewTicker(rollingPollInterval)
	defer tick.Stop()
	var printed string
	var version uint64
	deadline := time.Now().Add(api.DefaultRollingRestartTimeout)
	for {
		if err := s.readCluster(ctx); err == nil {
			r := s.clusterState.RollingRestart
			if !r.RequestedAt.Equal(requestedAt) {
				return errors.New("the record of the rolling restart was removed or replaced; check `pgregent list`")
			}
			if !r.Active() {
				return a.reportRollingOutcome(r)
			}
			if r.Version != version {
				version = r.Version
				deadline = time.Now().Add(2*r.Timeout() + leaderChangeTimeout)
			}
			if text := describeRollingActivity(r); text != printed {
				printed = text
				a.printLine("%s %s", timestampNow(), text)
			}
		}
		if time.Now().After(deadline) {
			return errors.New("the DCS shows no progress; " + continues)
		}
		select {
		case <-ctx.Done():
			return errors.New("interrupted; " + continues)
		case <-tick.C:
		}
	}
}

func (a *app) reportRollingOutcome(r cluster.RollingRestart) error {
	switch r.State {
	case cluster.OperationDone:
		if len(r.Restarted) == 0 {
			a.printOutcome("No member was restarted, because none has a change that a restart would apply")
			return nil
		}
		a.printOutcome("Success: rolling restart completed (%s)", describeRestarted(r.Restarted))
		return nil
	case cluster.OperationFailed:
		return fmt.Errorf("the rolling restart failed (%s): %s", describeRestarted(r.Restarted), r.Failure())
	}
	return fmt.Errorf("the rolling restart was canceled (%s)", describeRestarted(r.Restarted))
}

func describeRestarted(names []string) string {
	if len(names) == 0 {
		return "restarted: none"
	}
	return "restarted: " + strings.Join(names, ", ")
}

func describeRollingActivity(r cluster.RollingRestart) string {
	switch r.Step.Method {
	case "":
		return "waiting until all members are in sync"
	case cluster.RestartBySwitchover:
		return "switching over from " + r.Step.Member
	}
	return "restarting " + r.Step.Member
}

// printRestartNotes prints, below the member table, the members with newer binaries and a rolling restart that is
// active or has failed.
func (s *session) printRestartNotes() {
	a, c := s.app, s.clusterState
	for _, m := range c.Members {
		if m.NewBinaries.Pending() {
			a.printNote(" ", fmt.Sprintf("%s needs a restart: %v", m.Name, m.NewBinaries))
		}
	}
	switch r := c.RollingRestart; {
	case r.InProgress():
		progress := describeRestarted(r.Restarted)
		var remaining []string
		for _, step := range api.NewRollingRestartStatus(c, r).Remaining {
			remaining = append(remaining, step.Member)
		}
		if len(remaining) > 0 {
			progress += "; remaining: " + strings.Join(remaining, ", ")
		}
		a.printNote(" ", fmt.Sprintf("Rolling restart: %s (%s)", describeRollingActivity(r), progress))
	case r.Active():
		a.printNote(" ", "Rolling restart scheduled at: "+cluster.ISOFormat(r.ScheduledAt))
	case r.State == cluster.OperationFailed:
		a.printNote(" "+a.colorize(red, "Rolling restart failed:")+" ", fmt.Sprintf("%s (%s)", r.Failure(), describeRestarted(r.Restarted)))
		a.printNote("   Remedy: ", "correct the cause and repeat it, or dismiss it with `pgregent flush "+flushRollingRestart+"`")
	}
}

func (s *session) cancelRollingRestart(ctx context.Context, o actionOptions) error {
	a, r := s.app, s.clusterState.RollingRestart
	switch {
	case !r.Active() && r.State != cluster.OperationFailed:
		a.printOutcome("No rolling restart is scheduled or in progress")
		return nil
	case o.isDryRun:
		a.printDryRun("cancel the rolling restart (%s)", describeRestarted(r.Restarted))
		return nil
	}
	text, err := s.callRollingRestart(ctx, http.MethodDelete, nil)
	if err == nil {
		a.printOutcome("Success: %s", text)
	}
	return err
}
