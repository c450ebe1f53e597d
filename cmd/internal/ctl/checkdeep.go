package ctl

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/internal/check"
	"github.com/pgregent/pgregent/postgres"
)

// deepOptions holds the options of `pgregent check --deep`.
type deepOptions struct {
	enabled bool
	maxRate uint32
	timeout time.Duration
	isSet   func(flag string) bool
}

func (o *deepOptions) addFlags(c *cobra.Command) {
	f := c.Flags()
	f.BoolVar(&o.enabled, "deep", false, "also run a checkpoint and verify the data files of every member")
	f.Uint32Var(&o.maxRate, "deep-rate", 0, "`MB` per second that each member verifies; 0 is unlimited (default: deep_check_rate)")
	f.DurationVar(&o.timeout, "deep-timeout", 24*time.Hour, "maximum `time` for verifying the data files")
	o.isSet = f.Changed
}

// verifyData returns the value for check.Facts.Verifications, which is nil without --deep.
func (k *checkCommand) verifyData(ctx context.Context, args []string) (map[string]postgres.Verification, error) {
	o := k.deep
	switch tuned := o.isSet("deep-rate") || o.isSet("deep-timeout"); {
	case !o.enabled && tuned:
		return nil, errors.New("--deep-rate and --deep-timeout require --deep")
	case !o.enabled:
		return nil, nil
	case o.timeout <= 0:
		return nil, errors.New("--deep-timeout must be positive, for example 2h")
	}
	s, facts, err := k.app.collectFacts(ctx, args, k.timeout)
	if err != nil {
		return nil, err
	}
	var maxRate *uint32
	if o.isSet("deep-rate") {
		maxRate = &o.maxRate
	}
	ctx, cancel := context.WithTimeoutCause(ctx, o.timeout, errors.New("--deep-timeout has expired"))
	defer cancel()
	return check.VerifyData(ctx, s.client, facts.Members, ha.Decode(facts.Snapshot).Leader.Name, maxRate), nil
}
