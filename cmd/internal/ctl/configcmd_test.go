package ctl

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/internal/configfile"
)

func TestOverrideWarnings(t *testing.T) {
	var errOut bytes.Buffer
	s := &session{app: &app{Env: Env{Err: &errOut}}, config: &config.Config{File: configfile.File{Name: "pg1"}}}
	s.config.LocalSettings.Parameters = map[string]string{"shared_buffers": "2GB", "ssl": "on"}
	after, err := configChanges{pgAssignments: []string{"shared_buffers=1GB", "work_mem=8MB"}}.applyTo(nil, s.app)
	require.NoError(t, err)
	s.printOverrideWarnings(map[string]any{}, after)
	require.Equal(t, "warning: the change of shared_buffers has no effect on pg1: overridden by this member's "+
		"configuration file, which sets it to 2GB\n", errOut.String())
}
