package agent

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/ha/cluster"
)

// maxForbiddenShown bounds the number of setting names in the problem that permitted reports.
const maxForbiddenShown = 10

// permitted returns the part of a configuration from the DCS that this node may apply (Config.ForbidDCSCommands), and
// reports the rest as a problem.
func (c *config) permitted(d cluster.Dynamic) cluster.Dynamic {
	if !c.cfg.ForbidDCSCommands {
		return d
	}
	d, removed := d.WithoutCode(slices.Collect(maps.Keys(c.cfg.Local.Methods.Sections)))
	if more := len(removed) - maxForbiddenShown; more > 0 {
		removed = append(removed[:maxForbiddenShown], fmt.Sprintf("and %d more", more))
	}
	text := ""
	if len(removed) > 0 {
		text = "ignoring settings in the DCS that can run commands (pgregent.forbid_dcs_commands): " +
			strings.Join(removed, ", ") + "; remove them with edit-config, and set them in the local file if they are needed"
	}
	c.problems.set("forbidden settings", text)
	return d
}

// showWarnings reports Config.Warnings as problems.
func (c *common) showWarnings() {
	var found map[string]string
	for _, warning := range c.cfg.Warnings {
		if found == nil {
			found = map[string]string{}
		}
		subject, _, _ := strings.Cut(warning, ";") // without the remedy
		found[subject] = warning
	}
	c.problems.from("warning", found)
}
