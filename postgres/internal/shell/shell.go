// Package shell builds command lines for /bin/sh, which runs PostgreSQL's archive_command and restore_command.
package shell

import "strings"

// Quote encloses s in single quotes, which makes it one word.
func Quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
