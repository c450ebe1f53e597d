//go:build !linux

package agent

import "errors"

// exchange is not supported on this platform. The caller falls back to a rename.
func exchange(_, _ string) error { return errors.ErrUnsupported }
