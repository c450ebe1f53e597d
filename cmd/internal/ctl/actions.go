package ctl

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/internal/rest"
)

// actionOptions are the options shared by commands that modify the cluster.
type actionOptions struct {
	force, isDryRun bool
	skipTopology    bool // skip printing the topology, which would be stale after the first half of a swap
}

func (o *actionOptions) addFlags(a *app, c *cobra.Command) {
	c.Flags().BoolVar(&o.force, "force", false, "do not ask for confirmation")
	o.addDryRunFlag(a, c)
}

func (o *actionOptions) addDryRunFlag(a *app, c *cobra.Command) {
	if !a.patronictlMode {
		c.Flags().BoolVar(&o.isDryRun, "dry-run", false, "show what would be done without doing it")
	}
}

// newMembersCommand returns a command of the form "NAME [CLUSTER] [MEMBER...]".
func (a *app) newMembersCommand(use, short string, f func(context.Context, *session, []string) error) *cobra.Command {
	c := &cobra.Command{Use: use + " [CLUSTER] [MEMBER...]", Short: short}
	if a.patronictlMode {
		c.Use = use + " CLUSTER [MEMBER...]"
		c.Args = cobra.MinimumNArgs(1)
	}
	c.RunE = func(c *cobra.Command, args []string) error {
		name, members := a.splitClusterArg(args)
		return a.forEachCluster(c.Context(), []string{name}, func(s *session) error { return f(c.Context(), s, members) })
	}
	return c
}

func (a *app) reloadCommand() *cobra.Command {
	var o actionOptions
	r := roleFlag("any")
	c := a.newMembersCommand("reload", "Reload the configuration files of members",
		func(ctx context.Context, s *session, names []string) error {
			members, err := s.selectRecords(names, r, o.force || o.isDryRun, "reload")
			if err != nil {
				return err
			}
			if o.isDryRun {
				a.printDryRun("reload the configuration files of %s", memberNames(members))
				return nil
			}
			if err := a.confirmAction(o.force, members, "reload", "", false); err != nil {
				return err
			}
			for _, m := range members {
				code, text, err := s.callMember(ctx, m, http.MethodPost, "/reload", nil, memberTimeout)
				switch code {
				case http.StatusOK:
					a.printMemberOutcome(m, true, "No changes to apply on member %s", m.Name)
				case http.StatusAccepted:
					a.printMemberOutcome(m, true, "Reload request received for member %s and will be processed within %d seconds",
						m.Name, int(s.clusterState.Config.LoopWait.Seconds()))
					_, warnings, _ := strings.Cut(text, "\n") // Patroni members send no warnings
					for warning := range strings.Lines(warnings) {
						a.printLine("  %s: %s", m.Name, strings.TrimSpace(warning))
					}
				default:
					a.printFailure("reload", m, code, text, err)
				}
			}
			return nil
		})
	r.addFlag(c, "filter by role")
	o.addFlags(a, c)
	return c
}

func (a *app) restartCommand() *cobra.Command {
	var o actionOptions
	var q restartOptions
	var rolling rollingOptions
	r := roleFlag("any")
	c := a.newMembersCommand("restart", "Restart PostgreSQL on members",
		func(ctx context.Context, s *session, names []string) error {
			if err := rolling.validate(q, names, r); err != nil {
				return err
			}
			if rolling.enabled {
				return s.rollingRestart(ctx, q, rolling, o)
			}
			members, err := s.selectRecords(names, r, o.force || o.isDryRun, "restart")
			if err != nil {
				return err
			}
			return s.restart(ctx, members, q, o)
		})
	r.addFlag(c, "filter by role")
	f := c.Flags()
	f.BoolVar(&q.anyMember, "any", false, "restart only one of the members, chosen at random")
	f.StringVar(&q.scheduledAt, "scheduled", "", "restart at this `time` (ISO 8601) instead of now")
	f.StringVar(&q.belowPGVersion, "pg-version", "", "restart only if PostgreSQL is older than this `version`, such as 15.4")
	f.BoolVar(&q.onlyIfPending, "pending", false, "restart only if a changed parameter requires it")
	f.StringVar(&q.timeout, "timeout", "", "fail over if the primary takes more than this many `seconds` to restart")
	rolling.addFlags(a, c)
	o.addFlags(a, c)
	return c
}

type restartOptions struct {
	anyMember, onlyIfPending             bool
	scheduledAt, belowPGVersion, timeout string
}

// requestBody returns the body of the restart request.
func (q restartOptions) requestBody(when string) (map[string]any, error) {
	body := map[string]any{}
	if q.onlyIfPending {
		body["restart_pending"] = true
	}
	if q.belowPGVersion != "" {
		if _, err := rest.ParseVersion(q.belowPGVersion); err != nil {
			return nil, err
		}
		body["postgres_version"] = q.belowPGVersion
	}
	if when != "" {
		body["schedule"] = when
	}
	if q.timeout != "" {
		body["timeout"] = q.timeout
	}
	return body, nil
}

func (s *session) restart(ctx context.Context, members []cluster.Member, q restartOptions, o actionOptions) (err error) {
	a := s.app
	ask := !o.force && !o.isDryRun
	at, err := a.parseOrAskTime(q.scheduledAt, ask, "When should the restart take place (e.g. %s) ")
	if err != nil {
		return err
	}
	if q.onlyIfPending && at.IsZero() { // a scheduled restart checks the flag when it is due
		members = slices.DeleteFunc(members, func(m cluster.Member) bool { return !m.PendingRestart })
	}
	if q.anyMember && len(members) > 1 {
		i := rand.IntN(len(members))
		members = members[i : i+1]
	}
	when := ""
	if !at.IsZero() {
		when = cluster.ISOFormat(at)
	}
	s.warnOfImpact(ctx, interruptAll(members, restarted))
	if ask {
		if err := a.confirmAction(false, members, "restart", strings.Replace(when, "T", " ", 1),
			q.onlyIfPending); err != nil {
			return err
		}
		if q.belowPGVersion == "" {
			if q.belowPGVersion, err = a.promptWithDefault("Restart if the PostgreSQL version is less than provided (e.g. 9.5.2) ",
				""); err != nil {
				return err
			}
		}
	}
	if when != "" && s.clusterState.Config.Pause {
		return fmt.Errorf("Can't schedule restart in the paused state")
	}
	body, err := q.requestBody(when)
	if err != nil {
		return err
	}
	for _, m := range members {
		if o.isDryRun {
			s.printRestartDryRun(m, body)
			continue
		}
		s.restartMember(ctx, m, body, o.force)
	}
	return nil
}

func (s *session) printRestartDryRun(m cluster.Member, body map[string]any) {
	if why := policy.WhyExcluded(s.clusterState, policy.OpMemberRestart, time.Now()); why != "" && body["schedule"] == nil {
		s.app.printDryRun("refuse the restart of %s: %s", m.Name, why)
		return
	}
	when, impact := "now", "it is a replica, so it serves no queries meanwhile"
	if at, ok := body["schedule"]; ok {
		when = fmt.Sprintf("at %v", at)
	}
	if m.Name == s.clusterState.Leader.Name {
		impact = "it remains the leader, and accepts no writes meanwhile"
	}
	var conditions []string
	if v, ok := body["postgres_version"]; ok {
		conditions = append(conditions, fmt.Sprintf("its version is below %v", v))
	}
	if body["restart_pending"] != nil {
		conditions = append(conditions, "a restart is pending")
	}
	text := ""
	if len(conditions) > 0 {
		text = " if " + strings.Join(conditions, " and ")
	}
	s.app.printDryRun("restart PostgreSQL on %s %s%s: %s", m.Name, when, text, impact)
}

func (s *session) restartMember(ctx context.Context, m cluster.Member, body map[string]any, force bool) {
	a := s.app
	if body["schedule"] != nil && force && len(m.ScheduledRestart) > 0 {
		if code, text, err := s.callMember(ctx, m, http.MethodDelete, "/restart", nil,
			memberTimeout); code >= http.StatusBadRequest {
			a.printFailure("flush scheduled restart", m, code, text, err)
		}
	}
	// Allow for the member's own timeouts plus a margin. patronictl waits indefinitely.
	timeout := s.clusterState.Config.PrimaryStartTimeout + s.clusterState.Config.PrimaryStopTimeout + leaderChangeTimeout
	r := s.postAndShowPreparation(ctx, m, "/restart", body, timeout)
	code, text, err := r.code, r.text, r.err
	switch code {
	case http.StatusOK:
		if why := s.whyRestartFellShort(ctx, m); why != "" {
			a.printMemberOutcome(m, false, "Failed: member %s was restarted, but %s", m.Name, why)
			return
		}
		a.printMemberOutcome(m, true, "Success: restart on member %s", m.Name)
	case http.StatusAccepted:
		a.printMemberOutcome(m, true, "Success: restart scheduled on member %s", m.Name)
	case http.StatusConflict:
		a.printMemberOutcome(m, false, "Failed: another restart is already scheduled on member %s", m.Name)
	default:
		if !a.patronictlMode && strings.Contains(text, "restart conditions are not satisfied") {
			a.printMemberOutcome(m, true, "Skipped: restart on member %s, because its conditions are not met", m.Name)
			return
		}
		a.printFailure("restart", m, code, text, err)
	}
}

// parseOrAskTime parses a time, prompting for it if text is empty and ask is set. It returns the zero time for "" and
// "now". A time without a zone is local.
func (a *app) parseOrAskTime(text string, ask bool, question string) (_ time.Time, err error) {
	if text == "" && ask {
		text, err = a.promptWithDefault(fmt.Sprintf(question, time.Now().Add(time.Hour).Format("2006-01-02T15:04")), "now")
	}
	if err != nil || text == "" || text == "now" {
		return time.Time{}, err
	}
	if t, err := cluster.ParseTime(text); err == nil {
		return t, nil
	}
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02 15:04:05", "2006-01-02T15:04",
		"2006-01-02 15:04"} {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("Unable to parse scheduled timestamp (%s). It should be in an unambiguous format (e.g. ISO 8601)", text)
}

func (a *app) flushCommand() *cobra.Command {
	var o actionOptions
	r := roleFlag("any")
	c := &cobra.Command{Use: "flush [CLUSTER] [MEMBER...] {restart|switchover}", Short: "Cancel a restart or switchover that is scheduled or being prepared",
		Args: cobra.MinimumNArgs(1)}
	if !a.patronictlMode {
		c.Use = "flush [CLUSTER] [MEMBER...] {restart|switchover|" + flushRollingRestart + "}"
	}
	c.RunE = func(c *cobra.Command, args []string) error {
		target := args[len(args)-1]
		if target == flushRollingRestart && !a.patronictlMode {
			name, names := a.splitClusterArg(args[:len(args)-1])
			if len(names) > 0 {
				return usageError{fmt.Errorf("flush %s applies to the whole cluster and takes no member names", target)}
			}
			return a.forEachCluster(c.Context(), []string{name}, func(s *session) error { return s.cancelRollingRestart(c.Context(), o) })
		}
		if target != "restart" && target != "switchover" {
			return usageError{fmt.Errorf("the last argument of flush must be restart or switchover, not %q", target)}
		}
		name, names := a.splitClusterArg(args[:len(args)-1])
		return a.forEachCluster(c.Context(), []string{name}, func(s *session) error {
			if target == "switchover" {
				return s.flushSwitchover(c.Context(), o)
			}
			return s.flushRestarts(c.Context(), names, r, o)
		})
	}
	r.addFlag(c, "filter by role")
	o.addFlags(a, c)
	return c
}

func (s *session) flushRestarts(ctx context.Context, names []string, r roleFlag, o actionOptions) error {
	a := s.app
	members, err := s.selectRecords(names, r, o.force || o.isDryRun, "flush")
	if err != nil {
		return err
	}
	if err := a.confirmAction(o.force || o.isDryRun, members, "flush", "", false); err != nil {
		return err
	}
	for _, m := range members {
		switch {
		case len(m.ScheduledRestart) == 0 && !strings.HasPrefix(m.Preparing, string(policy.RequestRestart)):
			a.printMemberOutcome(m, true, "No scheduled restart for member %s", m.Name)
		case o.isDryRun && len(m.ScheduledRestart) == 0:
			a.printDryRun("cancel the restart that %s is preparing", m.Name)
		case o.isDryRun:
			a.printDryRun("cancel the restart of %s scheduled for %v", m.Name, m.ScheduledRestart["schedule"])
		default:
			code, text, err := s.callMember(ctx, m, http.MethodDelete, "/restart", nil, memberTimeout)
			a.printResponse("flush scheduled restart", m, code, text, err)
		}
	}
	return nil
}

func (s *session) flushSwitchover(ctx context.Context, o actionOptions) error {
	a, f := s.app, s.clusterState.Failover
	leader, _ := s.clusterState.Member(s.clusterState.Leader.Name)
	switch {
	case f.ScheduledAt.IsZero() && !strings.HasPrefix(leader.Preparing, string(policy.RequestSwitchover)):
		a.printOutcome("No pending scheduled switchover")
		return nil
	case o.isDryRun && f.ScheduledAt.IsZero():
		a.printDryRun("cancel the switchover that %s is preparing", leader.Name)
		return nil
	case o.isDryRun:
		a.printDryRun("cancel the switchover scheduled for %s", cluster.ISOFormat(f.ScheduledAt))
		return nil
	}
	for _, m := range s.membersLeaderFirst() {
		code, text, err := s.callMember(ctx, m, http.MethodDelete, "/switchover", nil, memberTimeout)
		switch {
		case err != nil:
			fmt.Fprintf(a.Err, "Member %s is not accessible: %v\n", m.Name, err)
		case code == http.StatusOK:
			a.printOutcome("Success: %s", text)
			return nil
		case code == http.StatusNotFound:
			a.printOutcome("Failed: %s", text)
			return a.unlessPatronictl(errors.New("the switchover was not canceled"))
		default:
			a.printLine("Failed: member=%s, status_code=%d, (%s)", m.Name, code, text)
		}
	}
	a.printLine("%s Could not find any accessible member of cluster %s", timestampNow(), s.config.Scope)
	return s.writeFailover(ctx, cluster.Failover{}, f.Version)
}
