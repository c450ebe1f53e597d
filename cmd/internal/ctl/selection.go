package ctl

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/ha/admin"
)

// roleFlagValues returns the values accepted by --role.
func roleFlagValues() []string {
	return []string{"leader", "primary", "standby-leader", "replica", "standby", "any"}
}

// roleFlag is the value of the --role flag.
type roleFlag string

// Set implements pflag.Value.
func (r *roleFlag) Set(s string) error {
	if !slices.Contains(roleFlagValues(), s) {
		return fmt.Errorf("expected one of %s", strings.Join(roleFlagValues(), ", "))
	}
	*r = roleFlag(s)
	return nil
}

// String implements pflag.Value.
func (r *roleFlag) String() string { return string(*r) }

// Type implements pflag.Value.
func (*roleFlag) Type() string { return "role" }

func (r *roleFlag) addFlag(c *cobra.Command, what string) {
	c.Flags().VarP(r, "role", "r", what+": "+strings.Join(roleFlagValues(), ", "))
	_ = c.RegisterFlagCompletionFunc("role", cobra.FixedCompletions(roleFlagValues(), cobra.ShellCompDirectiveNoFileComp))
}

// membersWithRole returns the members that have role r. "leader" matches the holder of the leader lock; "primary" and
// "standby-leader" also check the role that it publishes.
func (s *session) membersWithRole(r roleFlag) []admin.Member {
	var out []admin.Member
	for _, m := range s.status.Members {
		matches := m.Name == s.status.Leader
		switch r {
		case "leader":
		case "primary":
			matches = matches && m.ServerRole != callbacks.RoleStandbyLeader
		case "standby-leader":
			matches = matches && m.ServerRole != callbacks.RolePrimary && m.ServerRole != "master"
		case "replica", "standby":
			matches = !matches
		default:
			matches = true
		}
		if matches {
			out = append(out, m)
		}
	}
	return out
}

// pickMember returns the named member, or the first member with role r. The default is the leader.
func (s *session) pickMember(r roleFlag, name string) (admin.Member, bool, error) {
	switch {
	case name != "" && r != "":
		return admin.Member{}, false, fmt.Errorf("--role and --member are mutually exclusive options")
	case name != "":
		r = "any"
	case r == "":
		r = "leader"
	}
	for _, m := range s.membersWithRole(r) {
		if name == "" || m.Name == name {
			return m, true, nil
		}
	}
	return admin.Member{}, false, nil
}

// showAndSelectMembers prints the cluster and returns the members that a command applies to: the named ones, or all
// with role r. A reinitialization never defaults to all members; without force, it prompts for one.
func (s *session) showAndSelectMembers(names []string, r roleFlag, force bool, action string) ([]admin.Member, error) {
	candidates := s.membersWithRole(r)
	known := namesOfMembers(candidates)
	if len(names) == 0 && len(known) == 0 {
		return nil, fmt.Errorf("%s cluster doesn't have any members", s.config.Scope)
	}
	if err := s.printMembers(false, "pretty"); err != nil {
		return nil, err
	}
	switch {
	case len(names) > 0:
		for _, n := range names {
			if _, ok := s.status.Member(n); !ok {
				return nil, fmt.Errorf("%s is not a member of cluster", n)
			}
		}
		if names = slices.DeleteFunc(slices.Clone(names), func(n string) bool {
			return !slices.Contains(known, n)
		}); len(names) == 0 {
			what := "'" + string(r) + "'"
			if action == "reinitialize" {
				what = string(r)
			}
			return nil, fmt.Errorf("No %s among provided members", what)
		}
	case action != "reinitialize":
		names = known
	case !force:
		n, err := s.app.promptWithDefault(fmt.Sprintf("Which member do you want to %s [%s]?", action,
			strings.Join(known, ", ")), "")
		if err != nil {
			return nil, err
		}
		if !slices.Contains(known, n) {
			return nil, fmt.Errorf("%s is not a member of cluster", n)
		}
		names = []string{n}
	case !s.app.patronictlMode:
		return nil, usageError{fmt.Errorf("specify the members to reinitialize; the replicas are %s", strings.Join(known, ", "))}
	}
	return slices.DeleteFunc(candidates, func(m admin.Member) bool { return !slices.Contains(names, m.Name) }), nil
}

func namesOfMembers(members []admin.Member) (names []string) {
	for _, m := range members {
		names = append(names, m.Name)
	}
	return names
}

// confirmAction asks for confirmation unless force is set. It returns an error if the user declines.
func (a *app) confirmAction(force bool, members []admin.Member, action string, at string, pending bool) error {
	if force {
		return nil
	}
	names := strings.Join(namesOfMembers(members), ", ")
	question, what := fmt.Sprintf("Are you sure you want to %s members %s?", action, names), action
	if at != "" {
		question, what = fmt.Sprintf("Are you sure you want to schedule %s of members %s at %s?", action,
			names, at), "scheduled "+action
		if pending {
			question = "The nodes needing a restart will be identified at the scheduled time, and might be different from the ones showing pending restart right now. Is this fine?"
		}
	}
	return a.confirmOrAbort(question, "Aborted "+what)
}

// printMemberResponse prints the result of a request to a member as patronictl does.
func (a *app) printMemberResponse(action, member string, err error) {
	if err != nil {
		a.printMemberFailure(action, member, err)
		return
	}
	a.reportMemberOutcome(member, true, "Success: %s for member %s", action, member)
}

func (a *app) printMemberFailure(action, member string, err error) {
	if r, ok := errors.AsType[*admin.ResponseError](err); ok {
		a.reportMemberOutcome(member, false, "Failed: %s for member %s, status code=%d, (%s)", action, member, r.StatusCode, r.Message)
		return
	}
	a.reportMemberOutcome(member, false, "Failed: %s for member %s, %v", action, member, err)
}
