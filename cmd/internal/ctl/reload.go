package ctl

import (
	"context"

	"github.com/spf13/cobra"
)

func (a *app) reloadCommand() *cobra.Command {
	var o actionOptions
	r := roleFlag("any")
	c := a.newCommandWithMemberArgs("reload", "Reload the configuration files of members",
		func(ctx context.Context, s *session, names []string) error {
			members, err := s.showAndSelectMembers(names, r, !o.mayPrompt(), "reload")
			if err != nil {
				return err
			}
			if o.isDryRun {
				plan, err := s.admin.PlanReload(ctx, namesOfMembers(members))
				return a.printDryRunStepsOrRefusal(plan, err, "reload")
			}
			if err := a.confirmAction(o.force, members, "reload", "", false); err != nil {
				return err
			}
			for _, m := range members {
				s.reloadMember(ctx, m.Name)
			}
			return nil
		})
	r.addFlag(c, "filter by role")
	o.addFlags(a, c)
	return c
}

func (s *session) reloadMember(ctx context.Context, member string) {
	a := s.app
	switch result, err := s.admin.Reload(ctx, member); {
	case err != nil:
		a.printMemberFailure("reload", member, err)
	case result.Unchanged:
		a.reportMemberOutcome(member, true, "No changes to apply on member %s", member)
	default:
		a.reportMemberOutcome(member, true, "Reload request received for member %s and will be processed within %d seconds",
			member, int(result.Within.Seconds()))
		for _, warning := range result.Warnings {
			a.printLine("  %s: %s", member, warning)
		}
	}
}
