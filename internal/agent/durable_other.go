//go:build !linux

package agent

import "errors"

// exchange is not known here; the caller renames.
func exchange(_, _ string) error { return errors.ErrUnsupported }
