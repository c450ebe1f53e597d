package ctl

import (
	"fmt"

	"github.com/spf13/cobra"
)

func (a *app) flushCommand() *cobra.Command {
	var o actionOptions
	r := roleFlag("any")
	c := &cobra.Command{Use: "flush [CLUSTER] [MEMBER...] {restart|switchover}", Short: "Cancel a restart or switchover that is scheduled or being prepared",
		Args: cobra.MinimumNArgs(1)}
	if !a.patronictlMode {
		c.Use = "flush [CLUSTER] [MEMBER...] {restart|switchover|" + rollingRestartFlushArg + "}"
	}
	c.RunE = func(c *cobra.Command, args []string) error {
		target := args[len(args)-1]
		if target == rollingRestartFlushArg && !a.patronictlMode {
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
				return s.cancelScheduledSwitchover(c.Context(), o)
			}
			return s.cancelScheduledRestarts(c.Context(), names, r, o)
		})
	}
	r.addFlag(c, "filter by role")
	o.addFlags(a, c)
	return c
}
