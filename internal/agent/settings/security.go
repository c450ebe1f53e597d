package settings

import (
	"maps"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/core/dynconfig"
	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/internal/problemcode"
)

// maxForbiddenShown limits the number of setting names in the problem that withoutForbiddenSettings reports.
const maxForbiddenShown = 10

// withoutForbiddenSettings returns the part of a configuration from the DCS that this node may apply
// (Options.ForbidDCSCommands), and reports the rest as a problem.
func (c *Config) withoutForbiddenSettings(d dynconfig.Dynamic) dynconfig.Dynamic {
	if !c.options.ForbidDCSCommands {
		return d
	}
	d, removed := d.WithoutExecutableSettings(slices.Collect(maps.Keys(c.options.Local.Methods.Sections)))
	removed = humanize.FirstItems(removed, maxForbiddenShown)
	text := ""
	if len(removed) > 0 {
		text = "ignoring settings in the DCS that can run commands (pgregent.forbid_dcs_commands): " +
			strings.Join(removed, ", ")
	}
	c.Problems.Set(problemcode.ForbiddenSettings, text,
		"remove them with `pgregent edit-config`; set pg_hba, pg_ident and parameters with `pgregent edit-config --protected`, "+
			"and the others in the local file")
	return d
}

// ReportWarnings reports Options.Warnings as problems.
func (c *Config) ReportWarnings() {
	c.Problems.ReplaceForSource(component.SourceWarnings, c.options.Warnings)
}
