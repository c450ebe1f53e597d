//go:build !linux

package vip

import (
	"context"
	"errors"

	"github.com/pgregent/pgregent/callbacks"
)

// Apply always fails: only Linux is known to expire addresses automatically.
func (*address) Apply(context.Context, callbacks.Event) error {
	return errors.New("virtual IP addresses are supported only on Linux")
}
