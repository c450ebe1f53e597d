//go:build linux

package programs

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestShellCommandChecks(t *testing.T) {
	r := New(slog.New(slog.DiscardHandler))
	dir := t.TempDir()
	for _, test := range []struct {
		command          string
		program, further bool // whether each check fails
	}{
		{command: ""},
		{command: "(disabled)"},
		{command: "exit 0"},
		{command: "cd . && : done"},
		{command: `if test -f %p; then cp "%p" '` + dir + `/%f'; fi`},
		{command: "PATH=/opt/tools:$PATH uninstalled %p"},
		{command: "$HOME/uninstalled %p >> " + dir + "/new.log 2>&1"},
		{command: "mkdir -p /mnt/new/wal && cp %p /mnt/new/wal/%f"},
		{command: "cp %p backup.example.com:/srv/wal/%f"},
		{command: `echo "a; uninstalled"`},
		{command: "uninstalled push %p", program: true},
		{command: "./uninstalled.sh %p", program: true},
		{command: "test -f %p && uninstalled %p", further: true},
		{command: "nice /opt/uninstalled/bin/push %p", further: true},
		{command: "cp --target-directory=/mnt/unmounted/wal %p", further: true},
		{command: `cp %p "/mnt/unmounted/%f"`, further: true},
	} {
		err := r.CheckFirstProgram(t.Context(), dir, test.command)
		assert.Equal(t, test.program, err != nil, "%s: %v", test.command, err)
		err = r.CheckPathsInArguments(t.Context(), dir, test.command)
		assert.Equal(t, test.further, err != nil, "%s: %v", test.command, err)
	}
}
