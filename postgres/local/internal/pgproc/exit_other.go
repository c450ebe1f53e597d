//go:build !linux

package pgproc

import (
	"context"
	"errors"
)

// AwaitExit is not supported on this system.
func AwaitExit(context.Context, int, []int) error { return errors.ErrUnsupported }
