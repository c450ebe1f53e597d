//go:build !linux

package agent

// onDifferentFileSystems is not supported on this platform, where only tests run a node.
func onDifferentFileSystems(_, _ string) bool { return false }
