//go:build !linux

package settings

// checkSharedMemory only makes the package compile: local.Open fails on this system.
func (*Manager) checkSharedMemory(uint64, bool) string { return "" }
