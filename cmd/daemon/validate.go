package daemon

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/cmd/internal/config"
)

// validateCommand returns the validate command.
func (o Options) validateCommand(in io.Reader) *cobra.Command {
	var syntaxOnly bool
	c := daemonCommand("validate", "Check a configuration file (- reads standard input)", o.validate(in, &syntaxOnly))
	c.Flags().BoolVar(&syntaxOnly, "syntax-only", false,
		"do not check certificate files and programs, for example when the file is for another machine")
	return c
}

// validate implements `pgregent validate FILE.yml`. Unless *syntaxOnly is set, it also checks the files and programs
// that the configuration refers to. Given a vip-manager file, it prints the equivalent vip section.
func (o Options) validate(in io.Reader, syntaxOnly *bool) func(_ context.Context, path string, environ []string, out, errOut io.Writer) error {
	return func(ctx context.Context, path string, environ []string, out, errOut io.Writer) error {
		path, text, err := readInput(path, in)
		if err != nil {
			return fmt.Errorf("read configuration: %w", err)
		}
		section, warnings, translated, err := config.FromVIPManager(text, environ)
		var c *config.Config
		if !translated {
			c, warnings, err = config.Validate(path, text, environ, o.sections()...)
		}
		if c != nil {
			warnings = append(warnings, c.SecurityWarnings()...)
		}
		if c != nil && err == nil && !*syntaxOnly {
			var more []string
			more, err = checkMachine(ctx, c)
			warnings = append(warnings, more...)
		}
		for _, w := range warnings {
			fmt.Fprintln(errOut, "warning:", w)
		}
		if err != nil {
			return err
		}
		if translated {
			fmt.Fprintf(out, "# %s is a vip-manager configuration. Add this section to the configuration file of each member:\n%s",
				path, section)
			return nil
		}
		fmt.Fprintf(out, "%s: valid, member %s of cluster %s\n", path, c.Name, c.Scope)
		return nil
	}
}

// readInput returns the display name and the contents of a configuration file. The file is read only once, because it
// may be a pipe. text is nil if path is a directory or is empty.
func readInput(path string, in io.Reader) (name string, text []byte, err error) {
	if path == "-" || path == "/dev/stdin" {
		text, err = io.ReadAll(in)
		return "standard input", text, err
	}
	if info, err := os.Stat(path); path == "" || err == nil && info.IsDir() {
		return path, nil, nil
	}
	text, err = os.ReadFile(path)
	return path, text, err
}
