package ctl

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/ha/admin"
)

// deepCheckOptions holds the options of `pgregent check --deep`.
type deepCheckOptions struct {
	enabled bool
	maxRate uint32
	timeout time.Duration
	isSet   func(flag string) bool
}

func (o *deepCheckOptions) addFlags(c *cobra.Command) {
	f := c.Flags()
	f.BoolVar(&o.enabled, "deep", false, "also run a checkpoint and verify the data files of every member")
	f.Uint32Var(&o.maxRate, "deep-rate", 0, "`MB` per second that each member verifies; 0 is unlimited (default: deep_check_rate)")
	f.DurationVar(&o.timeout, "deep-timeout", admin.DefaultDeepCheckTimeout, "maximum `time` for verifying the data files")
	o.isSet = f.Changed
}

// options returns the options of the deep check, or nil without --deep.
func (o *deepCheckOptions) options() (*admin.DeepCheck, error) {
	switch tuned := o.isSet("deep-rate") || o.isSet("deep-timeout"); {
	case !o.enabled && tuned:
		return nil, errors.New("--deep-rate and --deep-timeout require --deep")
	case !o.enabled:
		return nil, nil
	case o.timeout <= 0:
		return nil, errors.New("--deep-timeout must be positive, for example 2h")
	}
	deep := &admin.DeepCheck{Timeout: o.timeout}
	if o.isSet("deep-rate") {
		deep.MaxRate = &o.maxRate
	}
	return deep, nil
}
