//go:build !linux

package datadir

import "github.com/pgregent/pgregent/postgres"

// diskOf only makes the package compile: local.Open fails on this system.
func diskOf(_, _ string) (postgres.Disk, bool) { return postgres.Disk{}, false }

func checkWritable(string, bool) error { return nil }

func checkReadable(string) error { return nil }
