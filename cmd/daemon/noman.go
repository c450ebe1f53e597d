//go:build !man

package daemon

import "github.com/spf13/cobra"

// packagingCommands returns no commands without the man build tag. See man.go.
func packagingCommands(*cobra.Command) []*cobra.Command { return nil }
