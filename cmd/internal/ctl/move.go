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

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/rest"
)

// move is a requested switchover or failover.
type move struct {
	actionOptions
	action                       string
	leader, candidate, scheduled string
}

func (a *app) switchover() *cobra.Command {
	m := move{action: "switchover"}
	c := a.move(&m, "Move the leader role to a replica without losing commits")
	c.Flags().StringVar(&m.leader, "leader", "", "`name` of the current leader")
	c.Flags().StringVar(&m.leader, "primary", "", "`name` of the current leader (same as --leader)")
	c.Flags().StringVar(&m.scheduled, "scheduled", "",
		"switch over at this `time` (ISO 8601) instead of now")
	return c
}

func (a *app) failover() *cobra.Command {
	return a.move(&move{action: "failover"}, "Promote a replica, even if the cluster has no leader; may lose commits")
}

func (a *app) move(m *move, short string) *cobra.Command {
	c := a.onCluster(m.action, short, func(ctx context.Context, s *session) error { return s.move(ctx, *m) })
	c.Flags().StringVar(&m.candidate, "candidate", "", "`name` of the member to promote")
	m.flags(a, c)
	return c
}

func (s *session) move(ctx context.Context, m move) error {
	a := s.app
	a.printLine("Current cluster topology")
	if err := s.printMembers(false, "pretty"); err != nil {
		return err
	}
	if err := s.complete(&m); err != nil {
		return err
	}
	at, err := s.when(m)
	if err != nil {
		return err
	}
	body := map[string]any{"candidate": nil}
	if m.candidate != "" {
		body["candidate"] = m.candidate
	}
	if m.action == "switchover" {
		body["leader"] = m.leader
	}
	when := ""
	if !at.IsZero() {
		when = cluster.ISOFormat(at)
		body["scheduled_at"] = when
	}
	if s.state.Leader.Name == "" {
		var statuses []rest.PollResult
		if !a.classic { // patronictl uses the member keys alone.
			statuses = s.fetchStatuses(ctx, s.state.Known(s.state.Config.FailsafeMode))
		}
		s.announceLoss(m.candidate, statuses)
		if why := rest.MissingVotes(s.state, m.candidate, statuses); why != "" && m.isDryRun {
			a.printDryRun("refuse the %s: %s", m.action, why)
			return nil
		}
	}
	if m.isDryRun {
		s.printMoveDryRun(ctx, m, when)
		return nil
	}
	if err := s.confirmMove(m, when); err != nil {
		return err
	}
	member, ok := s.state.Member(s.state.Leader.Name)
	if !ok {
		member, _ = s.state.Member(m.candidate)
	}
	if moved, err := s.requestMove(ctx, member, m, at, body); !moved {
		return err
	}
	if err := s.read(ctx); err != nil {
		return err
	}
	return s.printMembers(false, "pretty")
}

// requestMove sends the request to a member, or writes it to the DCS if that member is unreachable. patronictl exits
// with status 0 on a refusal, so in classic mode a refusal returns false and no error.
func (s *session) requestMove(ctx context.Context, by cluster.Member, m move, at time.Time, body map[string]any) (
	moved bool, err error) {
	a := s.app
	code, text, err := s.request(ctx, by, http.MethodPost, "/"+m.action, body, moveTimeout)
	if err == nil && code == http.StatusNotImplemented && m.action == "switchover" &&
		strings.Contains(text, "Server does not support this operation") {
		code, text, err = s.request(ctx, by, http.MethodPost, "/failover", body, moveTimeout)
	}
	switch {
	case err != nil:
		fmt.Fprintln(a.Err, err)
		a.printLine("%s Could not %s using Patroni api, falling back to DCS", now(), m.action)
		err := s.writeFailover(ctx, cluster.Failover{Leader: m.leader, Candidate: m.candidate, ScheduledAt: at},
			s.state.Failover.Version)
		if err == nil && at.IsZero() && !a.classic {
			err = s.awaitMove(ctx, m)
		}
		return err == nil, err
	case code == http.StatusOK || code == http.StatusAccepted:
		a.outcome.Message = text
		a.printLine("%s %s", now(), text)
	default:
		result := "failed"
		if strings.Contains(text, "status unknown") {
			result = "result unknown"
		}
		a.printOutcome("%s %s, details: %d, %s", title(m.action), result, code, text)
		return false, a.unlessClassic(fmt.Errorf("%s %s", m.action, result))
	}
	return true, nil
}

// complete fills in the leader and the candidate, prompting if necessary, and validates them.
func (s *session) complete(m *move) (err error) {
	a, leaderName := s.app, s.state.Leader.Name
	ask := !m.force && !m.isDryRun
	if m.action == "switchover" {
		if leaderName == "" {
			return errors.New("This cluster has no leader")
		}
		if m.leader == "" {
			if m.leader = leaderName; ask {
				what := "Primary"
				if s.state.Config.StandbyCluster {
					what = "Standby Leader"
				}
				if m.leader, err = a.ask(what, leaderName); err != nil {
					return err
				}
			}
		}
		if m.leader != leaderName {
			return fmt.Errorf("Member %s is not the leader of cluster %s", m.leader, s.config.Scope)
		}
	}
	// Like patronictl, offer candidates based on the member keys alone. policy.Promotable decides who is eligible.
	var names []string
	for _, o := range s.state.Members {
		if o.Name != leaderName && !o.Tags.NoFailover() {
			names = append(names, o.Name)
		}
	}
	slices.Sort(names)
	if len(names) == 0 {
		return fmt.Errorf("No candidates found to %s to", m.action)
	}
	if m.candidate == "" && ask {
		if m.candidate, err = a.ask("Candidate ['"+strings.Join(names, "', '")+"']", ""); err != nil {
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
	if c := s.state.Config; ask && m.action == "failover" && c.SynchronousMode != "" && s.state.Sync.Leader != "" &&
		!s.state.Sync.IsVoter(m.candidate) {
		return a.confirmOrAbort(fmt.Sprintf("Are you sure you want to failover to the asynchronous node %s?", m.candidate),
			"Aborting failover")
	}
	return nil
}

func (s *session) when(m move) (at time.Time, err error) {
	if m.action != "switchover" {
		return at, nil
	}
	at, err = s.app.schedule(m.scheduled, !m.force && !m.isDryRun, "When should the switchover take place (e.g. %s ) ")
	if err == nil && !at.IsZero() && s.state.Config.Pause {
		err = errors.New("Can't schedule switchover in the paused state")
	}
	return at, err
}

func (s *session) confirmMove(m move, when string) error {
	if m.force {
		return nil
	}
	demoting := ""
	if leaderName := s.state.Leader.Name; leaderName != "" {
		demoting = ", demoting current leader " + leaderName
	}
	question, what := fmt.Sprintf("Are you sure you want to %s cluster %s%s?", m.action, s.config.Scope, demoting),
		m.action
	if when != "" {
		question, what = fmt.Sprintf("Are you sure you want to schedule switchover of cluster %s at %s%s?",
			s.config.Scope, when, demoting), "scheduled "+m.action
	}
	return s.app.confirmOrAbort(question, "Aborting "+what)
}

// printMoveDryRun prints which member would become the leader and why the others would not. It applies the rules that
// the leader uses to the members' current statuses.
func (s *session) printMoveDryRun(ctx context.Context, m move, when string) {
	a, leaderName := s.app, s.state.Leader.Name
	to := ""
	for _, p := range rest.Promotable(s.state, cluster.Failover{Leader: m.leader, Candidate: m.candidate},
		s.fetchStatuses(ctx, s.state.Members)) {
		switch {
		case m.candidate != "" && p.Name != m.candidate:
			a.printLine("  %s: not the requested candidate", p.Name)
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
	case leaderName == "":
		a.printDryRun("promote %s as soon as it can acquire the lease", to)
	default:
		a.printDryRun("shut down %s, promote %s, and restart %s as a replica", leaderName, to, leaderName)
	}
}

// writeFailover writes the request to the DCS for the leader to act on.
func (s *session) writeFailover(ctx context.Context, f cluster.Failover, version uint64) error {
	return s.write(ctx, cluster.KeyFailover, cluster.EncodeFailover(f), version,
		"another switchover or failover request was made concurrently; nothing was changed")
}
