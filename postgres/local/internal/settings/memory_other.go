//go:build !linux

package settings

// lacksMemory only makes the package compile: local.Open fails on this system.
func (*Manager) lacksMemory(uint64, bool) string { return "" }
