//go:build !linux

package agent

import "errors"

// swapFiles is not supported on this platform. The caller falls back to a rename.
func swapFiles(_, _ string) error { return errors.ErrUnsupported }

// onDifferentFileSystems is not supported on this platform, where only tests run a node.
func onDifferentFileSystems(_, _ string) bool { return false }
