package ops

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/dynconfig"
	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/internal/format/limits"
	"github.com/pgregent/pgregent/internal/pg/pgsettings"
	"github.com/pgregent/pgregent/internal/pg/slotcapacity"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// Kinds of refusals of a configuration change, for callers that treat them specially.
var (
	// ErrUnsupportedSetting means that the change enables a setting with which no member could be the leader.
	ErrUnsupportedSetting = fmt.Errorf("%w: unsupported setting", api.ErrInvalid)
	// ErrNoConfig means that the stored configuration is missing or unreadable.
	ErrNoConfig = fmt.Errorf("%w: no dynamic configuration", api.ErrRejected)
)

// ConfigChange is a request to change the dynamic configuration. Its maps may hold any values that encoding/json can
// encode, and are not modified.
type ConfigChange struct {
	// Replace, if not nil, replaces the whole configuration. A value that dynconfig.Redact has hidden is kept as it is stored.
	Replace map[string]any
	// Patch is then merged into the configuration by dynconfig.ApplyPatch.
	Patch map[string]any
	// IfVersion, if not zero, makes ChangeConfig fail with ErrConfigModified unless the stored configuration has this version.
	IfVersion dcs.Version
	// Author is logged by the members together with the change.
	Author string
	// Check, if not nil, can refuse a change whose values are valid. Its error is returned unchanged.
	Check func(before, after map[string]any) error
	// With holds further writes for the same transaction. They are applied even if the configuration stays the same.
	With []dcs.Op
}

// PausePatch returns the patch that enters or leaves maintenance mode.
func PausePatch(paused bool) map[string]any {
	if paused {
		return map[string]any{"pause": true}
	}
	return map[string]any{"pause": nil}
}

// SetPaused enters or leaves maintenance mode. It does not wait for the members, and does nothing if the cluster is
// already in that mode.
func SetPaused(ctx context.Context, c Cluster, paused bool, author string) error {
	_, err := ChangeConfig(ctx, c, ConfigChange{Patch: PausePatch(paused), Author: author})
	return err
}

// CheckResume refuses to end a pause while a member runs a primary that the initialize key does not describe, as after
// pg_upgrade was run by hand. Its agent would stop that primary. PATCH /config has no such check, as in Patroni.
func CheckResume(c cluster.Cluster) error {
	for _, m := range c.Members {
		isForeignPrimary := c.Initialize.Valid() && m.DataMajor != 0 && m.Role == cluster.RolePrimary
		noOtherLeader := c.Leader.Name == "" || c.Leader.Name == m.Name
		if c.Config.Pause && isForeignPrimary && noOtherLeader {
			return errorBeforeAnyChange(api.ErrRejected, "the primary on %s has another system identifier than the cluster, so resuming would "+
				"stop it; if it is the result of pg_upgrade, delete the initialize key from the DCS first, and otherwise stop it", m.Name)
		}
	}
	return nil
}

// ErrConfigModified is the refusal of a change that was derived from a configuration which is no longer stored.
var ErrConfigModified error = &api.Refusal{Text: "the dynamic configuration was modified concurrently; try again",
	Conflict: true, Err: ClassifyWriteError(dcs.ErrConflict)}

// maxConfigAttempts limits how often a change starts again while other clients keep writing the configuration.
const maxConfigAttempts = 100

// ChangeConfig applies a change to the current configuration within [DCSTimeout], and returns the result. After a
// concurrent write, it starts again.
func ChangeConfig(ctx context.Context, c Cluster, change ConfigChange) (map[string]any, error) {
	ctx, cancel := context.WithTimeout(ctx, DCSTimeout)
	defer cancel()
	for attempt := 1; ; attempt++ {
		snapshot, err := c.ReadSnapshot(ctx)
		if err != nil {
			return nil, configWriteError(err)
		}
		state := NewState(snapshot)
		stored := state.Config
		if change.IfVersion != 0 && change.IfVersion != dcs.Version(stored.Version) {
			return nil, ErrConfigModified
		}
		if stored.Err != nil && change.IfVersion == 0 {
			return nil, errUnreadableConfig // The caller has not seen the value that it would destroy.
		}
		next, err := WriteConfig(ctx, c, state.Cluster, change)
		if !errors.Is(err, dcs.ErrConflict) || attempt == maxConfigAttempts {
			return next, err
		}
	}
}

// WriteConfig applies a change to the configuration in state, which the caller has read, and returns the result. If the configuration has
// been modified since, it writes nothing, and the error wraps dcs.ErrConflict.
func WriteConfig(ctx context.Context, c Cluster, state cluster.Cluster, change ConfigChange) (map[string]any, error) {
	stored := state.Config
	next, err := NextConfig(stored, change)
	if err != nil {
		return nil, err
	}
	if err := ValidateConfigChange(state, next, change.Check); err != nil {
		return nil, err
	}
	txn := dcs.Txn{If: []dcs.Cond{{Key: cluster.KeyConfig, Version: dcs.Version(stored.Version)}}, Then: slices.Clone(change.With)}
	value := cluster.EncodeConfig(next)
	if !EqualsStoredConfig(stored, next) {
		author := cluster.EncodeConfigAuthor(change.Author, stored.Version, value)
		txn.Then = append(txn.Then, dcs.Put(cluster.KeyConfig, value), dcs.Put(cluster.KeyConfigAuthor, author))
	}
	if len(txn.Then) == 0 {
		return next, nil
	}
	err = c.Commit(ctx, txn)
	// The configuration cannot show whether the further writes were applied: another client may have made the same change.
	canVerify := errors.Is(err, dcs.ErrUnknown) && len(change.With) == 0
	if err == nil || canVerify && dcsHasConfig(ctx, c, value) {
		return next, nil
	}
	return nil, configWriteError(err)
}

// EqualsStoredConfig reports whether writing config over stored would change nothing.
func EqualsStoredConfig(stored cluster.Config, config map[string]any) bool {
	isReadable := stored.Present && stored.Err == nil
	return isReadable && bytes.Equal(cluster.EncodeConfig(stored.Raw), cluster.EncodeConfig(config))
}

// dcsHasConfig reports whether the DCS can be read and has the given configuration.
func dcsHasConfig(ctx context.Context, c Cluster, value []byte) bool {
	snapshot, err := c.ReadSnapshot(ctx)
	item, _ := snapshot.Item(cluster.KeyConfig)
	return err == nil && bytes.Equal(item.Value, value)
}

func configWriteError(err error) error {
	if errors.Is(err, dcs.ErrConflict) {
		return ErrConfigModified
	}
	if errors.Is(err, dcs.ErrTooLarge) {
		return configTooLargeError(err)
	}
	return &api.Refusal{Text: "failed to write the configuration to the DCS: " + err.Error(), Err: ClassifyWriteError(err)}
}

func configTooLargeError(cause error) error {
	return &api.Refusal{Text: fmt.Sprintf("the dynamic configuration is too large: %v; remove settings, or shorten pg_hba with "+
		"address ranges and +group names", cause), Err: errors.Join(api.ErrInvalid, dcs.ErrTooLarge)}
}

var (
	errUnreadableConfig = &api.Refusal{Err: ErrNoConfig,
		Text: "the config key in the DCS is not a JSON object; inspect and replace it with the DCS's own client"}
	errMissingConfig = &api.Refusal{Err: ErrNoConfig, Text: "there is no dynamic configuration: the cluster is not " +
		"initialized or the config key was deleted; create it with PUT /config"}
)

// NextConfig returns the configuration that a change makes of stored. It does not validate the values.
func NextConfig(stored cluster.Config, change ConfigChange) (map[string]any, error) {
	base := change.Replace
	switch {
	case base != nil:
	case !stored.Present:
		return nil, errMissingConfig
	case stored.Err != nil:
		return nil, errUnreadableConfig
	default:
		base = stored.Raw
	}
	next, baseErr := dynconfig.Clone(base)
	patch, patchErr := dynconfig.Clone(change.Patch)
	if err := errors.Join(baseErr, patchErr); err != nil {
		return nil, &api.Refusal{Text: "invalid configuration: " + err.Error(), Err: api.ErrInvalid}
	}
	dynconfig.ApplyPatch(next, patch)
	next, err := dynconfig.Unredact(next, stored.Raw)
	if err != nil {
		return nil, &api.Refusal{Text: err.Error(), Err: api.ErrInvalid}
	}
	return next, nil
}

// ValidateConfigChange refuses a change that introduces an invalid value, that check refuses unless it is nil, that
// enables an unsupported setting, that declares too many slots, or that turns durability off by omission. Earlier faults are tolerated, so
// that they do not prevent a pause.
func ValidateConfigChange(state cluster.Cluster, after map[string]any, check func(before, after map[string]any) error) error {
	before := state.Config.Raw
	if faults := append(dynconfig.ValidateChange(before, after), pgsettings.InvalidProtectedValues(before, after)...); len(faults) > 0 {
		return &api.Refusal{Text: formatInvalidValues(faults), Err: api.ErrInvalid}
	}
	if size := len(cluster.EncodeConfig(after)); size > limits.ConfigSize {
		return configTooLargeError(fmt.Errorf("it has %s, but the limit is %s", humanize.Bytes(uint64(size)), humanize.Bytes(limits.ConfigSize)))
	}
	if check != nil {
		if err := check(before, after); err != nil {
			return err
		}
	}
	tolerated := dynconfig.Parse(before).Unsupported
	for _, u := range dynconfig.Parse(after).Unsupported {
		if !slices.Contains(tolerated, u) {
			return &api.Refusal{Text: stripSettingValue(u), Err: ErrUnsupportedSetting}
		}
	}
	if err := slotcapacity.CheckChange(state, dynconfig.Parse(after)); err != nil {
		return &api.Refusal{Text: err.Error(), Err: api.ErrInvalid}
	}
	return checkDurabilityKept(before, after)
}

func checkDurabilityKept(before, after map[string]any) error {
	removed := dynconfig.RemovedDurabilitySettings(before, after)
	if len(removed) == 0 {
		return nil
	}
	var keep, turnOff []string
	for _, name := range removed {
		keep = append(keep, fmt.Sprintf("-s %s=%v", name, before[name]))
		turnOff = append(turnOff, "-s "+name+"=false")
	}
	return &api.Refusal{Err: api.ErrInvalid, Text: fmt.Sprintf("the change removes %s, so a failover could lose commits; keep the "+
		"current values (edit-config: `%s`), or accept the risk by stating false (`%s`)",
		strings.Join(removed, ", "), strings.Join(keep, " "), strings.Join(turnOff, " "))}
}

// formatInvalidValues lists several invalid values at once, so that the user does not have to find them one by one.
func formatInvalidValues(faults []dynconfig.InvalidValue) string {
	const limit = 10
	var all []string
	for _, f := range faults {
		all = append(all, f.Text)
	}
	return strings.Join(humanize.FirstItems(all, limit), "\n")
}

// stripSettingValue removes the value, which could contain a password, from "key = value is not supported yet: reason".
func stripSettingValue(s string) string {
	const words = " is not supported yet: "
	key, rest, ok := strings.Cut(s, " = ")
	at := strings.LastIndex(rest, words)
	if !ok || at < 0 {
		return s
	}
	return key + rest[at:]
}
