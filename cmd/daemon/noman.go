//go:build !man

package daemon

import "github.com/spf13/cobra"

// buildCommands returns no commands without the man build tag. See man.go.
func buildCommands(*cobra.Command) []*cobra.Command { return nil }
