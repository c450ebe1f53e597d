//go:build !linux

package agent

import "errors"

// swapFiles is not supported on this platform. The caller falls back to a rename.
func swapFiles(_, _ string) error { return errors.ErrUnsupported }
