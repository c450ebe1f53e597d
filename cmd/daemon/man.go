//go:build man

package daemon

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
)

// packagingCommands returns the commands that are needed only to build packages.
func packagingCommands(root *cobra.Command) []*cobra.Command {
	return []*cobra.Command{manCommand(root)}
}

// manCommand returns the command that "make man" runs to write the man pages. It is behind a build tag because its
// Markdown parser would add about 250 kB to the binary.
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
				return fmt.Errorf("write the man pages: %w", err)
			}
			return nil
		},
	}
}
