//go:build !linux

package atomicfile

import "errors"

// Exchange is not supported on this platform.
func Exchange(_, _ string) error { return errors.ErrUnsupported }

// OnDifferentFileSystems returns false.
func OnDifferentFileSystems(_, _ string) bool { return false }
