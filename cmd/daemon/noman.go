//go:build !man

package daemon

import "github.com/spf13/cobra"

// ofTheBuild are commands that only building needs: see man.go.
func ofTheBuild(*cobra.Command) []*cobra.Command { return nil }
