//go:build !linux

package fence

import "context"

// Prioritize does nothing on this system.
func Prioritize() {}

// claim does nothing, because this system has no guard.
func claim(context.Context, string) (release func(), err error) { return func() {}, nil }
