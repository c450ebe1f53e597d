package ctl

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/forecast"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/rest"
)

// leaderChange is a requested switchover or failover.
type leaderChange struct {
	actionOptions
	action                         string
	leader, candidate, scheduledAt string
	site                           string // restricts the candidates; only a switchover without a candidate sends it
	allowDegraded                  bool
}

// request returns the value of the failover key for a change at the given time, or now if that is zero.
func (m leaderChange) request(at time.Time) cluster.Failover {
	return cluster.Failover{Leader: m.leader, Candidate: m.candidate, Site: m.site, ScheduledAt: at, AllowDegraded: m.allowDegraded}
}

func (a *app) switchoverCommand() *cobra.Command {
	m := leaderChange{action: "switchover"}
	c := a.leaderChangeCommand(&m, "Move the leader role to a replica without losing commits")
	c.Flags().StringVar(&m.leader, "leader", "", "`name` of the current leader")
	c.Flags().StringVar(&m.leader, "primary", "", "`name` of the current leader (same as --leader)")
	c.Flags().StringVar(&m.scheduledAt, "scheduled", "",
		"switch over at this `time` (ISO 8601) instead of now")
	c.Flags().BoolVar(&m.allowDegraded, "allow-degraded", false, "accept a candidate that would serve worse than the leader")
	return c
}

func (a *app) failoverCommand() *cobra.Command {
	return a.leaderChangeCommand(&leaderChange{action: "failover"},
		"Promote a replica, even if the cluster has no leader; may lose commits")
}

func (a *app) leaderChangeCommand(m *leaderChange, short string) *cobra.Command {
	c := a.newClusterCommand(m.action, short, func(ctx context.Context, s *session) error { return s.changeLeader(ctx, *m) })
	c.Flags().StringVar(&m.candidate, "candidate", "", "`name` of the member to promote")
	c.Flags().StringVar(&m.site, "site", "", "choose the candidate from this `site`")
	m.addFlags(a, c)
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		if c.Flags().Changed("site") && m.site == "" { // An unset shell variable must not select any site.
			return usageError{errors.New("--site is empty; name a site or omit the option")}
		}
		return run(c, args)
	}
	return c
}

func (s *session) changeLeader(ctx context.Context, m leaderChange) error {
	a := s.app
	if m.candidate != "" && m.site != "" {
		return errors.New("--candidate and --site are mutually exclusive options")
	}
	a.printLine("Current cluster topology")
	if err := s.printMembers(false, "pretty"); err != nil {
		return err
	}
	if err := s.resolveLeaderAndCandidate(&m); err != nil {
		return err
	}
	at, err := s.switchoverTime(m)
	if err != nil {
		return err
	}
	body := map[string]any{"candidate": nil}
	if m.candidate != "" {
		body["candidate"], m.site = m.candidate, ""
	}
	if m.site != "" {
		body["site"] = m.site
	}
	if m.action == "switchover" {
		body["leader"] = m.leader
	}
	if m.allowDegraded {
		body["allow_degraded"] = true
	}
	when := ""
	if !at.IsZero() {
		when = cluster.ISOFormat(at)
		body["scheduled_at"] = when
	}
	if s.clusterState.Leader.Name == "" {
		var statuses []rest.PollResult
		if !a.patronictlMode { // patronictl uses the member keys alone.
			statuses = s.fetchStatuses(ctx, s.clusterState.KnownMembers(s.clusterState.Config.FailsafeMode))
		}
		s.printFailoverLoss(m.candidate, statuses)
		if why := ops.WhyNotReplaceLeader(s.clusterState, m.candidate, statuses); why != "" && m.isDryRun {
			a.printDryRun("refuse the %s: %s", m.action, why)
			return nil
		}
	}
	s.warnOfUnreadySlots(ctx, m)
	s.warnOfImpact(ctx, map[string]interruption{s.clusterState.Leader.Name: demoted})
	if m.isDryRun {
		s.printLeaderChangeDryRun(ctx, m, when)
		return nil
	}
	if err := s.confirmLeaderChange(m, when); err != nil {
		return err
	}
	member, ok := s.clusterState.Member(s.clusterState.Leader.Name)
	if !ok {
		member, _ = s.clusterState.Member(m.candidate)
	}
	if moved, err := s.requestLeaderChange(ctx, member, m, at, body); !moved {
		return err
	}
	if err := s.readCluster(ctx); err != nil {
		return err
	}
	return s.printMembers(false, "pretty")
}

// warnOfUnreadySlots warns if the requested candidate, or else the best one, lacks a logical slot.
func (s *session) warnOfUnreadySlots(ctx context.Context, m leaderChange) {
	a, c := s.app, s.clusterState
	if a.patronictlMode || len(c.Config.Slots)+len(c.Status.UndeclaredSlots) == 0 {
		return
	}
	statuses := s.fetchStatuses(ctx, c.Members)
	f := health.Forecast{Leader: m.candidate}
	for _, p := range ops.EvaluateCandidates(c, m.request(time.Time{}), statuses) {
		if f.Leader == "" && p.Eligible && p.Connected && (m.site == "" || p.Site == m.site) {
			f.Leader = p.Name
		}
	}
	if i := slices.IndexFunc(statuses, func(r rest.PollResult) bool { return r.Member == f.Leader }); i >= 0 {
		f.UnreadySlots = forecast.UnreadySlots(c, statuses[i])
	}
	if text := f.DescribeUnreadySlots(); text != "" {
		a.printPlanWarning(text)
	}
}

// requestLeaderChange sends the request to a member, or writes it to the DCS if that member is unreachable. patronictl
// exits with status 0 on a refusal, so in classic mode a refusal returns false and no error.
func (s *session) requestLeaderChange(ctx context.Context, by cluster.Member, m leaderChange, at time.Time, body map[string]any) (
	moved bool, err error) {
	a := s.app
	sentAt := time.Now()
	r := s.postAndShowPreparation(ctx, by, "/"+m.action, body, leaderChangeTimeout)
	code, text, err := r.code, r.text, r.err
	if err == nil && code == http.StatusNotImplemented && m.action == "switchover" &&
		strings.Contains(text, "Server does not support this operation") {
		code, text, err = s.callMember(ctx, by, http.MethodPost, "/failover", body, leaderChangeTimeout)
	}
	switch {
	case err != nil && r.accepted: // The request is in the DCS and may still succeed.
		fmt.Fprintln(a.Err, err)
		err := s.awaitLeaderChange(ctx, m, s.clusterState.Config.TTL+leaderChangeTimeout)
		return err == nil, err
	case err != nil:
		fmt.Fprintln(a.Err, err)
		a.printLine("%s Could not %s using Patroni api, falling back to DCS", timestampNow(), m.action)
		err := s.writeFailover(ctx, m.request(at), s.clusterState.Failover.Version)
		// The conflicting request may be this one, if the member failed after it had stored it.
		mayBeStored := err == nil || errors.Is(err, errConcurrentRequest)
		if mayBeStored && at.IsZero() && !a.patronictlMode {
			err = s.awaitLeaderChange(ctx, m, s.clusterState.Config.TTL+leaderChangeTimeout)
		}
		return err == nil, err
	case code == http.StatusOK || code == http.StatusAccepted:
		a.outcome.Message = text
		a.printLine("%s %s", timestampNow(), text)
		if strings.Contains(text, `" instead of "`) && !a.patronictlMode { // Patroni's API reports this as a success.
			return false, fmt.Errorf("%s failed: the leader has changed, but %s was not promoted", m.action, m.candidate)
		}
	case strings.Contains(text, "status unknown") && !a.patronictlMode:
		a.printLine("%s %s", timestampNow(), text)
		err := s.awaitLeaderChange(ctx, m, s.clusterState.Config.TTL-time.Since(sentAt))
		return err == nil, err
	default:
		result := "failed"
		if strings.Contains(text, "status unknown") {
			result = "result unknown"
		}
		a.printOutcome("%s %s, details: %d, %s", roleTitle(m.action), result, code, text)
		return false, a.unlessPatronictl(fmt.Errorf("%s %s", m.action, result))
	}
	return true, nil
}

// resolveLeaderAndCandidate fills in the leader and the candidate, prompting if necessary, and validates them.
func (s *session) resolveLeaderAndCandidate(m *leaderChange) (err error) {
	a, leaderName := s.app, s.clusterState.Leader.Name
	ask := !m.force && !m.isDryRun
	if m.action == "switchover" {
		if leaderName == "" {
			return errors.New("This cluster has no leader")
		}
		if m.leader == "" {
			if m.leader = leaderName; ask {
				what := "Primary"
				if s.clusterState.Config.StandbyCluster {
					what = "Standby Leader"
				}
				if m.leader, err = a.promptWithDefault(what, leaderName); err != nil {
					return err
				}
			}
		}
		if m.leader != leaderName {
			return fmt.Errorf("Member %s is not the leader of cluster %s", m.leader, s.config.Scope)
		}
	}
	if m.site != "" && len(s.clusterState.MembersInSite(m.site)) == 0 {
		return fmt.Errorf("Site %s does not exist in cluster %s", m.site, s.config.Scope)
	}
	if m.site != "" && m.action == "switchover" && s.clusterState.LeaderIgnoresSites() {
		return errors.New("the leader runs Patroni without a site and would ignore --site; use --candidate")
	}
	// Like patronictl, offer candidates based on the member keys alone. policy.EvaluateCandidates decides who is
	// eligible.
	var names []string
	for _, o := range s.clusterState.Members {
		if o.Name != leaderName && !o.Tags.NoFailover() && (m.site == "" || o.Site == m.site) {
			names = append(names, o.Name)
		}
	}
	slices.Sort(names)
	if len(names) == 0 {
		return fmt.Errorf("No candidates found to %s to", m.action)
	}
	if m.candidate == "" && ask {
		if m.candidate, err = a.promptWithDefault("Candidate ['"+strings.Join(names, "', '")+"']", ""); err != nil {
			return err
		}
	}
	switch {
	case m.candidate == "" && m.action == "failover":
		return errors.New("Failover could be performed only to a specific candidate")
	case m.candidate == leaderName && leaderName != "":
		return fmt.Errorf("Member %s is already the leader of cluster %s", m.candidate, s.config.Scope)
	case m.candidate != "" && !slices.Contains(names, m.candidate):
		return fmt.Errorf("Member %s does not exist in cluster %s or is tagged as nofailover", m.candidate,
			s.config.Scope)
	}
	if c := s.clusterState.Config; ask && m.action == "failover" && c.SynchronousMode != "" &&
		s.clusterState.Sync.Leader != "" &&
		!s.clusterState.Sync.IsVoter(m.candidate) {
		return a.confirmOrAbort(fmt.Sprintf("Are you sure you want to failover to the asynchronous node %s?", m.candidate),
			"Aborting failover")
	}
	return nil
}

func (s *session) switchoverTime(m leaderChange) (at time.Time, err error) {
	if m.action != "switchover" {
		return at, nil
	}
	at, err = s.app.parseOrAskTime(m.scheduledAt, !m.force && !m.isDryRun,
		"When should the switchover take place (e.g. %s ) ")
	if err == nil && !at.IsZero() && s.clusterState.Config.Pause {
		err = errors.New("Can't schedule switchover in the paused state")
	}
	return at, err
}

func (s *session) confirmLeaderChange(m leaderChange, when string) error {
	if m.force {
		return nil
	}
	demoting := ""
	if leaderName := s.clusterState.Leader.Name; leaderName != "" {
		demoting = ", demoting current leader " + leaderName
	}
	if m.site != "" {
		demoting += " and switching to site " + m.site
	}
	question, what := fmt.Sprintf("Are you sure you want to %s cluster %s%s?", m.action, s.config.Scope, demoting),
		m.action
	if when != "" {
		question, what = fmt.Sprintf("Are you sure you want to schedule switchover of cluster %s at %s%s?",
			s.config.Scope, when, demoting), "scheduled "+m.action
	}
	return s.app.confirmOrAbort(question, "Aborting "+what)
}

// printLeaderChangeDryRun prints which member would become the leader and why the others would not. It applies the
// rules that the leader uses to the members' current statuses.
func (s *session) printLeaderChangeDryRun(ctx context.Context, m leaderChange, when string) {
	a, leaderName := s.app, s.clusterState.Leader.Name
	to := ""
	statuses := s.fetchStatuses(ctx, s.clusterState.Members)
	if why := whyLeaderCannotHandOver(leaderName, statuses); why != "" && when == "" {
		a.printDryRun("refuse the %s: %s", m.action, why)
		return
	}
	for _, p := range ops.EvaluateCandidates(s.clusterState, m.request(time.Time{}), statuses) {
		switch {
		case m.candidate != "" && p.Name != m.candidate:
			a.printLine("  %s: not the requested candidate", p.Name)
		case m.site != "" && p.Site != m.site:
			a.printLine("  %s: not in the requested site", p.Name)
		case !p.Eligible || leaderName != "" && !p.Connected:
			a.printLine("  %s: not eligible: %s", p.Name, p.Why)
		case to != "":
			a.printLine("  %s: eligible, but %s", p.Name, p.Why)
		default:
			to = p.Name
			a.printLine("  %s: selected (priority %d, WAL received up to %v)", p.Name, p.Tags.FailoverPriority(), p.End.LSN)
		}
	}
	switch {
	case to == "":
		a.printDryRun("refuse the %s: no candidate is eligible", m.action)
	case when != "":
		a.printDryRun("schedule a switchover for %s; the best candidate is currently %s", when, to)
	case m.action == "switchover" && s.isReplayStuck(ctx, to):
		a.printDryRun("refuse the switchover: WAL replay on %s is paused, delayed or blocked by a query", to)
	case leaderName == "":
		a.printDryRun("promote %s as soon as it can acquire the lease", to)
	default:
		if err := s.checkFollowers(ctx, m, to); err != nil {
			a.printDryRun("refuse the switchover: %v", err)
			return
		}
		a.printDryRun("shut down %s, promote %s, and restart %s as a replica", leaderName, to, leaderName)
	}
}

var errConcurrentRequest = errors.New("another switchover or failover request was made concurrently; nothing was changed")

// writeFailover writes the request to the DCS for the leader to act on.
func (s *session) writeFailover(ctx context.Context, f cluster.Failover, version uint64) error {
	return s.writeKey(ctx, cluster.KeyFailover, cluster.EncodeFailover(f), version, errConcurrentRequest)
}
