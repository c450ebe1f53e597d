//go:build man

package daemon

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
)

// ofTheBuild are commands that only building needs: no node carries them.
func ofTheBuild(root *cobra.Command) []*cobra.Command { return []*cobra.Command{manCommand(root)} }

// manCommand writes a man page for every command; "make man" calls it. What it takes (a reader of Markdown) would cost
// every node a quarter of a megabyte.
func manCommand(root *cobra.Command) *cobra.Command {
	return &cobra.Command{
		Use: "man DIR", Short: "Write man pages", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			root.DisableAutoGenTag = true
			if err := doc.GenManTree(root, &doc.GenManHeader{Title: "PGREGENT", Section: "1",
				Source: "pgregent " + root.Version, Manual: "pgregent"}, args[0]); err != nil {
				return fmt.Errorf("man: %w", err)
			}
			return nil
		},
	}
}
