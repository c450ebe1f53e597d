package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/cmd/internal/bundle"
)

// supportBundleCommand returns the command that writes a support bundle.
func (a *app) supportBundleCommand() *cobra.Command {
	var output string
	var logs []string
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "report [CLUSTER]",
		Short: "Write a support bundle without secrets",
		Long: "Write a support bundle: one archive with versions, configuration, DCS state, the status and events of\n" +
			"each member, the result of `pgregent check`, and the recent logs of the local member.\n\n" +
			"Passwords, keys, tokens and commands are removed. Host names, addresses and paths are not.",
		RunE: func(c *cobra.Command, args []string) error {
			ctx, cancel := context.WithTimeout(c.Context(), timeout)
			defer cancel()
			s, options, err := a.newCheckSession(args, timeout/2)
			if err != nil {
				return err
			}
			defer s.close()
			diagnostics, err := s.admin.Diagnose(ctx, options)
			if err != nil {
				return err
			}
			return a.writeBundle(output, bundle.Input{
				Version: a.Version, Config: s.config, Environ: a.Environ, Diagnostics: diagnostics, ExtraLogFiles: logs,
			})
		},
	}
	f := c.Flags()
	f.StringVarP(&output, "output", "o", "", "`file` to create (default pgregent-report-TIME.tar.gz)")
	f.StringArrayVar(&logs, "log", nil, "another log `file` to include, such as the saved journal; may be repeated")
	f.DurationVar(&timeout, "timeout", 20*time.Second, "maximum `time` to wait for the DCS and the members")
	return c
}

func (a *app) writeBundle(output string, in bundle.Input) error {
	dir := "pgregent-report-" + in.Diagnostics.Check.At.UTC().Format("20060102T150405Z")
	output = cmp.Or(output, dir+".tar.gz")
	f, err := os.OpenFile(output, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("cannot create the bundle: %w; choose another file with --output", err)
	}
	omitted, err := bundle.Write(f, dir, in)
	if err := errors.Join(err, f.Close()); err != nil {
		_ = os.Remove(output)
		return fmt.Errorf("cannot write %s: %w", output, err)
	}
	for _, line := range omitted {
		fmt.Fprintln(a.Err, "Not included:", line)
	}
	fmt.Fprintf(a.Out, "Wrote %s. Review it before you share it.\n", output)
	return nil
}
