package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/check"
)

// ExitStatus is an error that makes the program exit with that status and print nothing more.
type ExitStatus int

func (s ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(s)) }

// checkTimeout leaves a margin below the 10 s after which Nagios plugins are commonly killed.
const checkTimeout = 8 * time.Second

// checkCommand holds the options of `pgregent check`.
type checkCommand struct {
	app     *app
	format  string
	timeout time.Duration
	options check.Options
	deep    deepOptions

	maxLagMB, maxRetainedMB uint32
	certificateDays         uint16
}

// checkCommand returns the command that gives one verdict on the cluster. All its errors, including usage errors, are
// reported as the verdict UNKNOWN, because the usual exit statuses 1 and 2 would mean WARNING and CRITICAL.
func (a *app) checkCommand() *cobra.Command {
	k := &checkCommand{app: a, options: check.DefaultOptions()}
	c := &cobra.Command{
		Use:   "check [CLUSTER]",
		Short: "Check the health of the cluster and whether a failover would work",
		Long: "Check the health of the cluster and whether a failover would work.\n\n" +
			"The first line is the verdict. Each finding has a code, a cause and a remedy.\n" +
			"The exit status is 0 for OK, 1 for WARNING, 2 for CRITICAL and 3 for UNKNOWN.",
		RunE: func(c *cobra.Command, args []string) error {
			result, err := k.run(c.Context(), args)
			if err != nil {
				result = check.FailedResult(err, time.Now())
			}
			return k.print(result)
		},
	}
	c.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		return k.print(check.FailedResult(FlagError(c, err), time.Now()))
	})
	k.deep.addFlags(c)
	f := c.Flags()
	f.StringVarP(&k.format, "format", "f", "pretty", "output `format`: pretty or json")
	f.DurationVar(&k.timeout, "timeout", checkTimeout, "maximum `time` to wait for the DCS and the members")
	f.StringSliceVar(&k.options.IgnoredCodes, "ignore", nil, "`codes` of findings to leave out, separated by commas")
	f.Uint32Var(&k.maxLagMB, "max-lag", uint32(k.options.MaxLag>>20), "warn if a replica lags by more `MB` of WAL")
	f.Uint32Var(&k.maxRetainedMB, "max-retained-wal", uint32(k.options.MaxRetainedWAL>>20),
		"warn if a replication slot retains more `MB` of WAL")
	f.DurationVar(&k.options.MaxConsumerDelay, "max-consumer-delay", k.options.MaxConsumerDelay,
		"warn if a logical slot with a backlog does not advance for this `time`")
	f.Uint64Var(&k.options.MinFreePercent, "min-free-disk", k.options.MinFreePercent,
		"warn if free disk space is below this `percentage` and below 20 GB")
	f.Uint16Var(&k.certificateDays, "min-certificate-days", uint16(k.options.MinCertificateValidity.Hours()/24),
		"warn if a certificate expires in fewer `days`")
	return c
}

func (k *checkCommand) run(ctx context.Context, args []string) (check.Result, error) {
	switch {
	case k.format != "pretty" && k.format != "json":
		return check.Result{}, fmt.Errorf("--format is %q, expected pretty or json", k.format)
	case k.options.MinFreePercent > 100:
		return check.Result{}, fmt.Errorf("--min-free-disk is %d, expected 0 to 100", k.options.MinFreePercent)
	}
	k.options.MaxLag = uint64(k.maxLagMB) << 20
	k.options.MaxRetainedWAL = uint64(k.maxRetainedMB) << 20
	k.options.MinCertificateValidity = time.Duration(k.certificateDays) * 24 * time.Hour
	verifications, err := k.verifyData(ctx, args)
	if err != nil {
		return check.Result{}, err
	}
	_, facts, err := k.app.collectFacts(ctx, args, k.timeout)
	if err != nil {
		return check.Result{}, err
	}
	facts.Verifications = verifications
	return check.Evaluate(facts, k.options), nil
}

// print writes the result and returns its exit status.
func (k *checkCommand) print(result check.Result) error {
	var err error
	if k.format == "json" {
		encoder := json.NewEncoder(k.app.Out)
		encoder.SetEscapeHTML(false)
		encoder.SetIndent("", "  ")
		err = encoder.Encode(result)
	} else {
		verdict, rest, _ := strings.Cut(result.Text(), " ")
		_, err = fmt.Fprint(k.app.Out, k.app.colorize(severityColor(result.Verdict), verdict), " ", rest)
	}
	switch {
	case err != nil:
		return ExitStatus(check.Unknown.ExitStatus())
	case result.Verdict != check.OK:
		return ExitStatus(result.Verdict.ExitStatus())
	}
	return nil
}

// collectFacts loads the configuration and queries the cluster that args names, or the configured one. It fails only
// for invalid input; the facts record what is unreachable.
func (a *app) collectFacts(ctx context.Context, args []string, timeout time.Duration) (*session, check.Facts, error) {
	name := ""
	switch {
	case timeout <= 0:
		return nil, check.Facts{}, usageError{errors.New("--timeout must be positive, for example 8s")}
	case len(args) > 1:
		return nil, check.Facts{}, usageError{fmt.Errorf("expected at most one cluster name, got %d arguments", len(args))}
	case len(args) == 1:
		name = args[0]
	}
	s, err := a.newSession(name)
	if err != nil {
		return nil, check.Facts{}, err
	}
	source := check.Source{
		Cluster: s.config.Scope,
		Client:  s.client,
		OpenDCS: func(ctx context.Context) (dcs.Store, error) { return a.OpenDCS(ctx, s.config) },
	}
	if describesMember := s.config.RestAPI.ConnectAddress != "" && a.scope() == s.config.Scope; describesMember {
		source.LocalName = s.config.Name
		source.LocalURL = s.config.RestAPI.URL()
	}
	facts := check.Collect(ctx, source, timeout)
	facts.EmbeddedDCS = s.config.Embedded != nil
	return s, facts, nil
}
