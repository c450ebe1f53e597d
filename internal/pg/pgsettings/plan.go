package pgsettings

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/core/dynconfig"
	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/postgres"
)

// ParametersQuery is the query for the server parameters that PlanChange needs. Each row has six text columns: the
// name, then the fields of Parameter in order. Only a superuser or a member of pg_read_all_settings sees Altered.
//
// The query also reports search_path, so its session keeps the one that the database's owner has chosen. Every name and operator
// must therefore be qualified.
const ParametersQuery = `SELECT name, setting, COALESCE(unit, ''), vartype, context,
	COALESCE(sourcefile OPERATOR(pg_catalog.~~) '%/postgresql.auto.conf', false)::pg_catalog.text
	FROM pg_catalog.pg_settings ORDER BY name`

// Parameter describes a parameter of a running server. It is one row of ParametersQuery.
type Parameter struct {
	Setting string // the current value, in Unit
	Unit    string // such as "8kB" or "ms"; may be empty
	Type    string // bool, integer, real, string, enum
	Context string // internal, postmaster, sighup, backend, superuser-backend, superuser, user
	Altered bool   // the value comes from ALTER SYSTEM
}

// Effect is what a changed setting needs to take effect.
type Effect string

// Effects, in increasing order of disruption.
const (
	EffectNone        Effect = "nothing" // no change: overridden locally, or an equivalent value
	EffectNextHACycle Effect = "at once" // applied by the agent in its next HA cycle
	EffectReload      Effect = "reload"  // PostgreSQL reloads its configuration
	EffectRestart     Effect = "restart" // pending_restart until PostgreSQL is restarted
)

// PlannedChange describes one changed setting. Its JSON is that of `pgregent config diff`.
type PlannedChange struct {
	// Name is a PostgreSQL parameter, or the path of another setting in the dynamic configuration ("ttl",
	// "postgresql.pg_hba").
	Name string `json:"name"`
	// Old and New are the values as written, or empty if absent.
	Old    string `json:"old_value"`
	New    string `json:"new_value"`
	Effect Effect `json:"effect"`
	// Explanation optionally explains the effect.
	Explanation string `json:"why,omitempty"`
}

// Plan describes what a configuration change would do on one member.
type Plan struct {
	Changes []PlannedChange // sorted by name, parameters first
	// Warnings lists clamped values, unknown names and unsupported settings in the new configuration.
	Warnings []string
}

// PlanChange is a dry run of changing the config key from old to new on one member. local holds the member's local
// settings, role is "primary", "replica" or "standby_leader", and server holds the result of ParametersQuery by name.
//
// If local is empty, overrides in the member's file are not detected. If server is nil, only the parameters that are
// passed on the command line are known to need a restart; the others are reported as a reload, with a caveat.
func PlanChange(local postgres.Settings, old, new map[string]any, role string, server map[string]Parameter) Plan {
	var p Plan
	old = dynconfig.ReplaceInvalidValues(old, nil)
	new = dynconfig.ReplaceInvalidValues(new, old)
	before, after := dynconfig.Parse(old), dynconfig.Parse(new)
	p.Warnings = append(slices.Clone(after.Warnings), after.Unsupported...)
	was := Merge(local, before.PostgreSQL).ForRole(role)
	next := Merge(local, after.PostgreSQL).ForRole(role)
	p.addParameterChanges(was, next, server)
	p.addNonParameterChanges(was, next)
	p.addFlagChange("postgresql.automatic_parameters", HasAutomaticParameters(before.PostgreSQL), HasAutomaticParameters(after.PostgreSQL))
	p.addOverriddenParameters(local, before, after)
	p.addAgentSettingChanges(old, new)
	return p
}

// ReplacedValueWarnings returns a warning for each parameter in d whose value the members replace with another.
func ReplacedValueWarnings(d dynconfig.Dynamic) (warnings []string) {
	parameters := Merge(postgres.Settings{}, d.PostgreSQL).Parameters
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		value := parameters[name]
		forced, isForced := ForcedParameter(name)
		if isForced && !isSameValue(value, forced.Value) {
			warnings = append(warnings, fmt.Sprintf("%s is %s, but pgregent always sets it to %s", name, value, forced.Value))
		}
	}
	return warnings
}

// InvalidProtectedValues returns the invalid values of protected parameters that are new in after. The members never pass such
// a value to PostgreSQL, so no preflight check finds it.
func InvalidProtectedValues(before, after map[string]any) (faults []dynconfig.InvalidValue) {
	parameters := func(config map[string]any) map[string]string {
		return formatParameters(configSection(configSection(config, "postgresql"), "parameters"))
	}
	was, is := parameters(before), parameters(after)
	for _, name := range slices.Sorted(maps.Keys(is)) {
		old, existed := was[name]
		if p, isProtected := postgres.ProtectedParameter(name); isProtected && !p.Accept(is[name]) && (!existed || old != is[name]) {
			faults = append(faults, dynconfig.InvalidValue{Path: []string{"postgresql", "parameters", name}, Text: fmt.Sprintf(
				"postgresql.parameters.%s: %s is not a value with which a cluster can run; the default is %s", name,
				humanize.QuoteInput(is[name]), p.Default)})
		}
	}
	return faults
}

// isSameValue reports whether a and b are equal, or are spellings of the same boolean.
func isSameValue(a, b string) bool {
	x, aIsBool := postgres.ParseBool(a)
	y, bIsBool := postgres.ParseBool(b)
	if aIsBool && bIsBool {
		return x == y
	}
	return a == b
}

// addParameterChanges adds the changed PostgreSQL parameters.
func (p *Plan) addParameterChanges(was, next postgres.Settings, server map[string]Parameter) {
	for _, name := range sortedKeyUnion(was.Parameters, next.Parameters) {
		a, existed := was.Parameters[name]
		b, has := next.Parameters[name]
		if a == b && existed == has {
			continue
		}
		c := PlannedChange{Name: name, Old: a, New: b}
		c.Effect, c.Explanation = parameterEffect(name, b, has, server)
		p.Changes = append(p.Changes, c)
	}
}

// sortedKeyUnion returns the sorted union of the keys of a and b.
func sortedKeyUnion[V any](a, b map[string]V) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(names)
	return slices.Compact(names)
}

// parameterEffect determines the effect of one parameter from the server's description of it.
func parameterEffect(name, value string, given bool, server map[string]Parameter) (Effect, string) {
	row, known := server[strings.ToLower(name)]
	if h, ok := ForcedParameter(name); ok {
		return EffectNone, fmt.Sprintf("pgregent always sets it to %s: %s", h.Value, h.Why)
	}
	if row.Altered {
		return EffectNone, "overridden by ALTER SYSTEM on this member, until ALTER SYSTEM RESET " + name + " is run there"
	}
	if d, ok := postgres.ProtectedParameter(name); ok {
		version, _ := strconv.Atoi(server["server_version_num"].Setting)
		d.Default = d.DefaultFor(version / 10000)
		switch {
		case !given:
			value = d.Default
		case !d.Accept(value):
			why := fmt.Sprintf("%s is not allowed; the default, %s, is used", value, d.Default)
			if known && equalsCurrentSetting(row, d.Default) {
				return EffectNone, why
			}
			return protectedParameterEffect(d), why
		}
		if strings.EqualFold(value, "hot_standby") {
			value = "replica" // the name of PostgreSQL 9.5 and before
		}
		if known && equalsCurrentSetting(row, value) {
			return EffectNone, "the server already has this value"
		}
		return protectedParameterEffect(d), ""
	}
	switch {
	case !known && server == nil:
		return EffectReload, "the server was not queried, so a restart may be needed"
	case !known && strings.Contains(name, "."):
		return EffectReload, ""
	case !known:
		return EffectReload, "unknown parameter; it is omitted if PostgreSQL rejects it"
	case row.Context == "internal":
		return EffectNone, "read-only parameter"
	case given && equalsCurrentSetting(row, value):
		return EffectNone, "the server already has this value"
	case row.Context == "postmaster":
		return EffectRestart, ""
	case row.Context == "backend" || row.Context == "superuser-backend":
		return EffectReload, "applies to new sessions only"
	}
	return EffectReload, ""
}

func protectedParameterEffect(d postgres.ProtectedParameterSpec) Effect {
	if d.FileOnly {
		return EffectReload
	}
	return EffectRestart
}

// addNonParameterChanges adds the changes to the postgresql section that are not parameters.
func (p *Plan) addNonParameterChanges(was, next postgres.Settings) {
	add := func(name string, a, b []string) {
		if !slices.Equal(a, b) {
			p.Changes = append(p.Changes, PlannedChange{Name: name, Old: strings.Join(a, "\n"),
				New: strings.Join(b, "\n"), Effect: EffectReload})
		}
	}
	add("postgresql.pg_hba", was.HBA, next.HBA)
	add("postgresql.pg_ident", was.Ident, next.Ident)
	add("postgresql.recovery_conf", formatKeyValues(was.RecoveryConf), formatKeyValues(next.RecoveryConf))
	p.addFlagChange("postgresql.use_slots", was.UseSlots, next.UseSlots)
	p.addFlagChange("postgresql.use_pg_rewind", was.UseRewind, next.UseRewind)
}

func (p *Plan) addFlagChange(name string, was, next bool) {
	if was != next {
		p.Changes = append(p.Changes, PlannedChange{Name: name, Old: fmt.Sprint(was), New: fmt.Sprint(next), Effect: EffectNextHACycle})
	}
}

func formatKeyValues(m map[string]string) []string {
	var out []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		out = append(out, k+" = "+m[k])
	}
	return out
}

// addOverriddenParameters adds the changed parameters that have no effect because the local file overrides them.
func (p *Plan) addOverriddenParameters(local postgres.Settings, before, after dynconfig.Dynamic) {
	a, b := configSection(before.PostgreSQL, "parameters"), configSection(after.PostgreSQL, "parameters")
	for _, name := range slices.Sorted(maps.Keys(local.Parameters)) {
		_, existed := a[name]
		_, has := b[name]
		if isClusterWideParameter(name) || existed == has && formatParameterValue(a[name]) == formatParameterValue(b[name]) {
			continue
		}
		p.Changes = append(p.Changes, PlannedChange{Name: name, Old: formatParameterValue(a[name]), New: formatParameterValue(b[name]),
			Effect:      EffectNone,
			Explanation: fmt.Sprintf("overridden by this member's configuration file, which sets it to %s", local.Parameters[name])})
	}
}

// addAgentSettingChanges adds the changed settings of the agent itself.
func (p *Plan) addAgentSettingChanges(old, new map[string]any) {
	for _, n := range sortedKeyUnion(old, new) {
		if n != "postgresql" && !reflect.DeepEqual(old[n], new[n]) {
			p.Changes = append(p.Changes, PlannedChange{Name: n, Old: formatValue(old[n]), New: formatValue(new[n]),
				Effect: EffectNextHACycle})
		}
	}
}

func formatValue(v any) string {
	if b, ok := v.(bool); ok {
		return strconv.FormatBool(b)
	}
	return formatParameterValue(v)
}

// equalsCurrentSetting reports whether a value in configuration file syntax equals the server's current one, taking its
// type and unit into account.
func equalsCurrentSetting(row Parameter, value string) bool {
	value = strings.TrimSpace(value)
	switch row.Type {
	case "bool":
		return isSameValue(row.Setting, value)
	case "enum":
		return strings.EqualFold(row.Setting, value)
	case "integer", "real":
		a, ok1 := parseQuantity(row.Setting, row.Unit)
		b, ok2 := parseQuantity(value, row.Unit)
		if !ok1 || !ok2 {
			return false
		}
		if row.Type == "integer" {
			scale, _ := unitScale(row.Unit)
			return math.Round(a/scale) == math.Round(b/scale)
		}
		return math.Abs(a-b) <= 1e-9*math.Max(math.Abs(a), math.Abs(b))
	}
	return row.Setting == value
}

// parseQuantity parses a number with a unit into bytes or milliseconds. own is the default unit.
func parseQuantity(text, own string) (float64, bool) {
	digits := strings.TrimRight(text, "kKMGTBbmsinhdu ")
	n, err := strconv.ParseFloat(digits, 64)
	if err != nil {
		if i, err := strconv.ParseInt(digits, 0, 64); err == nil {
			n = float64(i)
		} else {
			return 0, false
		}
	}
	unit := cmp.Or(strings.TrimSpace(text[len(digits):]), own)
	scale, ok := unitScale(unit)
	return n * scale, ok
}

func unitScale(unit string) (float64, bool) {
	if unit == "" {
		return 1, true
	}
	digits := strings.TrimRight(unit, "kMGTBmsinhdu")
	times := 1.0
	if digits != "" {
		n, err := strconv.ParseFloat(digits, 64)
		if err != nil {
			return 1, false
		}
		times = n
	}
	scale, ok := map[string]float64{"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40,
		"us": 0.001, "ms": 1, "s": 1000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}[unit[len(digits):]]
	return times * scale, ok
}
