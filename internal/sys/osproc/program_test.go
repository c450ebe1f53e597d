//go:build linux

package osproc

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckProgram(t *testing.T) {
	require.NoError(t, CheckProgram("sh"))
	require.ErrorContains(t, CheckProgram("uninstalled"), "not in PATH")
	require.ErrorContains(t, CheckProgram("/opt/uninstalled"), "does not exist")
	require.ErrorContains(t, CheckProgram(t.TempDir()), "not executable")
	for firstLine, works := range map[string]bool{
		"#!/bin/sh -e\n":               true,
		"#! /usr/bin/env sh\n":         true,
		"#!/usr/bin/env -S sh -e\n":    true,
		"#!/bin/sh\r\n":                false,
		"#!/usr/bin/env uninstalled\n": false,
	} {
		script := filepath.Join(t.TempDir(), "script")
		require.NoError(t, os.WriteFile(script, []byte(firstLine), 0o700))
		require.Equal(t, works, CheckProgram(script) == nil, firstLine)
	}
}
