package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/config/dynconfig"
	"github.com/pgregent/pgregent/internal/config/pgsettings"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/wire/cluster"
	"github.com/pgregent/pgregent/postgres"
)

// ConfigPlanOptions gives [Client.PlanConfigChange] facts that neither the DCS nor the REST API has. The zero value is valid.
type ConfigPlanOptions struct {
	// LocalSettings holds the settings in the members' configuration files, by member name. Without them, the plan does
	// not show that a member overrides a changed parameter.
	LocalSettings map[string]postgres.Settings
	// Query, if not nil, runs a read-only SQL query as a superuser on a member's server, and returns the rows as text. It
	// is called for one member at a time, with a deadline. Without it, the plan knows only of the parameters that pgregent
	// manages, such as max_connections, that they need a restart.
	Query func(ctx context.Context, m Member, sql string) (rows [][]string, err error)
}

// ConfigPlan is the result of [Client.PlanConfigChange]. Its warnings name the new settings that are clamped, replaced
// by another value, unknown or overridden.
type ConfigPlan struct {
	Plan
	// Diff has a line of the form "path: old -> new" for each changed setting, sorted by path. Secrets are redacted.
	Diff []string
	// Members holds the effect on each member, sorted by name.
	Members []MemberConfigPlan
}

// MemberConfigPlan is the effect of a configuration change on one member. Its JSON is that of pgregent config diff.
type MemberConfigPlan struct {
	Member  string          `json:"member"`
	Role    string          `json:"role"`    // "primary" for the leader, otherwise "replica"
	Changes []SettingChange `json:"changes"` // parameters first
	// NeedsReload reports whether PostgreSQL would reload its configuration, which the member does by itself. NeedsRestart
	// reports whether a parameter would then wait for a restart.
	NeedsReload  bool `json:"reload"`
	NeedsRestart bool `json:"restart"`
	// Warnings lists all clamped, unknown and unsupported settings of the new configuration, including unchanged ones.
	Warnings []string `json:"warnings,omitempty"`
	// QueryErr is the error of [ConfigPlanOptions.Query]. The effects are then those of a plan without Query.
	QueryErr error `json:"-"`
}

// SettingChange is the change of one setting on a member.
type SettingChange struct {
	// Name is a PostgreSQL parameter, or the path of another setting, such as "ttl" or "postgresql.pg_hba".
	Name string `json:"name"`
	// Old and New are the values as they are written, or empty if the setting is absent. They may contain secrets.
	Old         string        `json:"old_value"`
	New         string        `json:"new_value"`
	Effect      SettingEffect `json:"effect"`
	Explanation string        `json:"why,omitempty"` // of the effect; may be empty
}

// SettingEffect is what a changed setting needs to take effect.
type SettingEffect string

// Effects, in increasing order of disruption.
const (
	EffectNone        SettingEffect = "nothing" // the setting is overridden, or the value is equivalent
	EffectNextHACycle SettingEffect = "at once" // the member applies it in its next HA cycle
	EffectReload      SettingEffect = "reload"  // PostgreSQL reloads its configuration
	EffectRestart     SettingEffect = "restart" // it is pending until PostgreSQL is restarted
)

// PlanConfigChange returns what [Client.ChangeConfig] would do. It does not check what only a member knows: the client's
// role, and the capabilities of the member's controller.
func (c *Client) PlanConfigChange(ctx context.Context, change ConfigChange, o ConfigPlanOptions) (ConfigPlan, error) {
	s, after, err := c.checkConfigChange(ctx, change)
	if err != nil {
		return ConfigPlan{}, err
	}
	before := s.Config.Raw
	plan := ConfigPlan{Diff: dynconfig.Diff(before, after)}
	if !ops.EqualsStoredConfig(s.Config, after) {
		plan.Steps = []string{"write this configuration to the DCS"}
	}
	plan.Warnings = slices.Concat(introducedConfigWarnings(before, after), localOverrideWarnings(o.LocalSettings, before, after))
	overridden, warnings := c.overriddenByProtected(ctx, s, before, after)
	plan.Warnings = append(plan.Warnings, warnings...)
	for _, m := range s.Members {
		member := o.planMemberChange(ctx, newMember(&s.Cluster, m), before, after)
		member.Warnings = append(member.Warnings, warnings...)
		member.markOverridden(overridden)
		plan.Members = append(plan.Members, member)
	}
	return plan, nil
}

// markOverridden corrects the effects of the settings that the protected settings override.
func (p *MemberConfigPlan) markOverridden(names []string) {
	p.NeedsReload, p.NeedsRestart = false, false
	for i := range p.Changes {
		c := &p.Changes[i]
		if slices.Contains(names, strings.ToLower(strings.TrimPrefix(c.Name, "postgresql."))) {
			c.Effect, c.Explanation = EffectNone, "overridden by the protected settings"
		}
		p.NeedsRestart = p.NeedsRestart || c.Effect == EffectRestart
		p.NeedsReload = p.NeedsReload || p.NeedsRestart || c.Effect == EffectReload
	}
}

func introducedConfigWarnings(before, after map[string]any) []string {
	old := configWarnings(before)
	return slices.DeleteFunc(configWarnings(after), func(w string) bool { return slices.Contains(old, w) })
}

func configWarnings(config map[string]any) []string {
	parsed := dynconfig.Parse(config)
	return slices.Concat(parsed.Warnings, pgsettings.ReplacedValueWarnings(parsed))
}

// localOverrideWarnings returns a warning for each changed parameter that a member's file overrides.
func localOverrideWarnings(locals map[string]postgres.Settings, before, after map[string]any) (warnings []string) {
	for _, member := range slices.Sorted(maps.Keys(locals)) {
		local := locals[member]
		for _, c := range pgsettings.PlanChange(local, before, after, cluster.RolePrimary, nil).Changes {
			if _, isLocal := local.Parameters[c.Name]; isLocal && c.Effect == pgsettings.EffectNone {
				warnings = append(warnings, fmt.Sprintf("the change of %s has no effect on %s: %s", c.Name, member, c.Explanation))
			}
		}
	}
	return warnings
}

func (o ConfigPlanOptions) planMemberChange(ctx context.Context, m Member, before, after map[string]any) MemberConfigPlan {
	role := cluster.RoleReplica
	if m.Role.IsLeader() {
		role = cluster.RolePrimary
	}
	server, err := o.queryParameters(ctx, m)
	p := pgsettings.PlanChange(o.LocalSettings[m.Name], before, after, role, server)
	plan := MemberConfigPlan{Member: m.Name, Role: role, NeedsReload: p.NeedsReload, NeedsRestart: p.NeedsRestart,
		Warnings: p.Warnings, QueryErr: err}
	for _, c := range p.Changes {
		plan.Changes = append(plan.Changes,
			SettingChange{Name: c.Name, Old: c.Old, New: c.New, Effect: SettingEffect(c.Effect), Explanation: c.Explanation})
	}
	return plan
}

// queryParameters returns the parameters of a member's server by name, or nil if they are unknown.
func (o ConfigPlanOptions) queryParameters(ctx context.Context, m Member) (map[string]pgsettings.Parameter, error) {
	if o.Query == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	rows, err := o.Query(ctx, m, pgsettings.ParametersQuery)
	if err != nil {
		return nil, err
	}
	const columns = 6
	parameters := map[string]pgsettings.Parameter{}
	for _, r := range rows {
		if len(r) != columns {
			return nil, fmt.Errorf("ConfigPlanOptions.Query returned a row of %d columns, expected %d", len(r), columns)
		}
		parameters[r[0]] = pgsettings.Parameter{Setting: r[1], Unit: r[2], Type: r[3], Context: r[4], Altered: r[5] == "true"}
	}
	return parameters, nil
}
