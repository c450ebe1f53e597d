package settings

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/dynconfig"
	"github.com/pgregent/pgregent/internal/format/actionkind"
	"github.com/pgregent/pgregent/internal/format/limits"
	"github.com/pgregent/pgregent/internal/pg/pgsettings"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// Options holds the local configuration. The fields of the same names in ha.Config describe it.
type Options struct {
	Local             postgres.Settings
	Tags              cluster.Tags
	Bootstrap         map[string]any
	PatroniDefaults   bool
	NoBootstrap       bool
	ForbidDCSCommands bool
	Warnings          []problem.Problem
	CertificateExpiry map[string]time.Time
	// OnReload rereads the local settings for Reload. Calls run in the background, one at a time, and may block until
	// their context is done. After an error, all previous settings stay in effect. If nil, there is nothing to reload.
	OnReload func(context.Context) (ReloadResult, error)
}

// InitialConfig returns the dynamic configuration with which this member would create a cluster.
func (o Options) InitialConfig() map[string]any {
	return dynconfig.Initial(o.Bootstrap, o.PatroniDefaults)
}

// Config is the configuration in effect: the valid part of the dynamic configuration, and the PostgreSQL settings
// merged from it and the local file.
//
// Other tools can write invalid values to the config key. Each invalid value is reported, and its last valid value
// stays in effect.
type Config struct {
	component.Env
	store        *dcsstate.Store
	options      Options
	capabilities postgres.Capabilities // of the controller; a setting that needs a missing one is reported

	dynconfig.Dynamic
	Settings       postgres.Settings
	ResumedAt      time.Duration  // when the cluster was last resumed; 0 if never
	dynamicApplied bool           // the configuration from the DCS has been applied
	rawDynamic     map[string]any // Dynamic in the form of the config key; nil until one is read
	// BootstrapError explains why bootstrap.dcs is invalid. It is empty if bootstrap.dcs is valid.
	BootstrapError string
	// MissingCapability names the settings that keep this member from being the leader, because its controller does
	// not support them. It is empty if there are none.
	MissingCapability string

	overlay      pgsettings.Overlay
	slotSettings postgres.SlotSettings
	// remoteFallbackHost is the host of the remote cluster to follow while none of its hosts is a primary.
	remoteFallbackHost string
	formerRemoteHost   string // see SetFormerRemote
	formerRemotePort   int

	dynamicFileContent []byte        // content of patroni.dynamic.json as last written
	savingDynamicFile  bool          // patroni.dynamic.json is being written
	dynamicFileRetryAt time.Duration // when to repeat the last write; 0 if it has not failed

	audit configAudit

	reloading  bool       // serializes reloads
	onReloadMu sync.Mutex // held during Options.OnReload, which may outlive its reload
}

// New returns the configuration that applies until the DCS is read: the local settings and bootstrap.dcs.
func New(env component.Env, store *dcsstate.Store, options Options, capabilities postgres.Capabilities) *Config {
	return &Config{
		Env:            env,
		store:          store,
		options:        options,
		capabilities:   capabilities,
		Dynamic:        dynconfig.Parse(options.InitialConfig()),
		BootstrapError: describeInvalidConfig(dynconfig.ValidateChange(nil, options.Bootstrap)),
		Settings:       pgsettings.Merge(options.Local, nil),
	}
}

// Tags returns this member's tags, which a reload can change.
func (c *Config) Tags() cluster.Tags { return c.options.Tags }

// CertificateExpiry returns the expiry of the agent's certificates by name, which a reload can change.
func (c *Config) CertificateExpiry() map[string]time.Time { return c.options.CertificateExpiry }

// Load restores the last applied configuration from disk, before the DCS is read. If the file is missing or corrupt,
// bootstrap.dcs stays in effect.
func (c *Config) Load() {
	c.disableUnsupported()
	b, err := c.DataDisk.Load(DynamicConfigFileName)
	var raw map[string]any
	if err == nil {
		err = json.Unmarshal(b, &raw)
	}
	if err == nil && raw == nil {
		err = errors.New("the file contains no settings")
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return
	case err != nil:
		c.Log.Warn("ignoring unreadable copy of the dynamic configuration", "file", DynamicConfigFileName, "error", err)
		return
	}
	limits.Flatten(raw)
	c.applyDynamic(c.usableDynamicConfig(cluster.Config{Raw: raw, Dynamic: dynconfig.Parse(raw)}))
	c.Log.Debug("using saved dynamic configuration until the DCS responds", "file", DynamicConfigFileName)
}

// usableDynamicConfig returns the valid and permitted part of a configuration.
func (c *Config) usableDynamicConfig(stored cluster.Config) dynconfig.Dynamic {
	faults := invalidValues(stored)
	if len(faults) == 0 {
		c.rawDynamic = stored.Raw
		return c.withoutForbiddenSettings(stored.Dynamic)
	}
	c.rawDynamic = dynconfig.ReplaceValues(stored.Raw, c.rawDynamic, faults)
	return c.withoutForbiddenSettings(dynconfig.Parse(c.rawDynamic))
}

func invalidValues(stored cluster.Config) []dynconfig.InvalidValue {
	return slices.Concat(stored.Dynamic.Unusable, pgsettings.InvalidProtectedValues(nil, stored.Raw))
}

// RawDynamic returns the configuration in effect in the form of the config key, or nil if none has been read.
func (c *Config) RawDynamic() map[string]any { return c.rawDynamic }

func (c *Config) applyDynamic(d dynconfig.Dynamic) {
	c.Dynamic, c.Settings = d, c.overlay.Merge(c.options.Local, d)
	c.Settings.Slots = c.slotSettings
	c.Settings.LogWarnings = d.CommitHold
	c.reportUnsupported()
	c.disableUnsupported()
}

// SetOverlay applies the protected settings.
func (c *Config) SetOverlay(o pgsettings.Overlay) {
	c.overlay = o
	if c.rawDynamic == nil { // Dynamic is still bootstrap.dcs, which has not been checked for forbidden settings.
		c.Settings = o.Merge(c.options.Local, dynconfig.Dynamic{})
		c.disableUnsupported()
		return
	}
	c.applyDynamic(c.Dynamic)
}

// Local returns the settings of the member's own file, which the caller must not modify.
func (c *Config) Local() postgres.Settings { return c.options.Local }

// ProtectedGeneration returns the generation of the protected settings in Settings, or 0 if there are none.
func (c *Config) ProtectedGeneration() uint64 { return c.overlay.Generation }

// PostgresAddress returns the PostgreSQL address of a member, or of the remote cluster for cluster.RemotePrimary.
func (c *Config) PostgresAddress(name string) (host string, port int) {
	if name == cluster.RemotePrimary {
		return cmp.Or(c.remoteFallbackHost, c.Remote.Host), c.Remote.Port
	}
	m, _ := c.store.Member(name)
	return m.HostPort()
}

// SetRemoteFallbackHost sets the host of the remote cluster to follow while none of its hosts is a primary. An empty
// host means that one of them is.
func (c *Config) SetRemoteFallbackHost(host string) {
	if c.Remote.Host == "" {
		host = "" // This is no longer a standby cluster.
	}
	c.remoteFallbackHost = host
}

// SetFormerRemote sets the address at which SourceFor finds the remote cluster after standby_cluster was removed. A cluster
// that has lost all data before its promotion has no other source.
func (c *Config) SetFormerRemote(host string, port int) {
	c.formerRemoteHost, c.formerRemotePort = host, port
}

// SourceFor returns the named member as a source for cloning, rewinding or probing.
func (c *Config) SourceFor(name string) (postgres.Source, error) {
	host, port := c.PostgresAddress(name)
	if name == cluster.RemotePrimary && !c.StandbyCluster {
		host, port = c.formerRemoteHost, c.formerRemotePort
	}
	if host == "" {
		return postgres.Source{}, fmt.Errorf("member %q has no conn_url in the DCS", name)
	}
	return postgres.Source{Name: name, Host: host, Port: port, Remote: name == cluster.RemotePrimary}, nil
}

// UsesPatroniDefaults returns Options.PatroniDefaults.
func (c *Config) UsesPatroniDefaults() bool { return c.options.PatroniDefaults }

// SetSlotSettings sets the PostgreSQL settings that logical slots require. They depend on the members and the
// configuration.
func (c *Config) SetSlotSettings(s postgres.SlotSettings) { c.slotSettings, c.Settings.Slots = s, s }

// ApplyFromDCS applies the configuration last read from the DCS and reports whether it changed.
func (c *Config) ApplyFromDCS() bool {
	c.reportProblems()
	c.audit.logChanges(c.Log, c.store.Snapshot, c.store.Config, c.rawDynamic)
	stored := c.store.Config
	if !stored.Present || stored.Err != nil {
		return false // As in Patroni, the current configuration stays in effect.
	}
	now := c.usableDynamicConfig(stored)
	// The first configuration from the DCS is applied even if it equals the file's, because until then PostgreSQL had
	// only the local settings.
	if c.dynamicApplied && reflect.DeepEqual(now, c.Dynamic) {
		return false
	}
	c.dynamicApplied = true
	for _, w := range now.Warnings {
		c.Log.Warn("questionable setting in dynamic configuration", "detail", w)
	}
	if c.Pause && !now.Pause {
		c.ResumedAt = c.Host.Now()
	}
	c.applyDynamic(now)
	return true
}

// reportProblems reports an invalid dynamic configuration until it is fixed, and an invalid bootstrap.dcs until the
// cluster exists.
func (c *Config) reportProblems() {
	stored, text, remedy := c.store.Config, "", ""
	switch faults := invalidValues(stored); {
	case stored.Present && stored.Err != nil:
		text = "the dynamic configuration in the DCS cannot be parsed, so the last valid one stays in effect"
		remedy = "replace it with `pgregent edit-config --replace FILE`"
	case len(faults) > 0:
		text = "invalid dynamic configuration: " + describeInvalidConfig(faults)
		remedy = "correct it with `pgregent edit-config`; the last valid value stays in effect until then"
	}
	c.Problems.Set(problemcode.DynamicConfigInvalid, text, remedy)
	text = ""
	if c.BootstrapError != "" && !c.store.Initialize.Present && !c.options.NoBootstrap {
		text = "this member cannot bootstrap the cluster because bootstrap.dcs is invalid: " + c.BootstrapError
	}
	c.Problems.SetAction(problemcode.BootstrapConfigInvalid, text, problem.Action{Kind: actionkind.EditAndRestart, Object: "correct bootstrap.dcs"})
}

func describeInvalidConfig(faults []dynconfig.InvalidValue) string {
	var all []string
	for _, f := range faults {
		all = append(all, f.Text)
	}
	return strings.Join(all, "; ")
}

// StartTimeout returns how long PostgreSQL may take to start before the start counts as failed.
func (c *Config) StartTimeout() time.Duration {
	// A primary_start_timeout of 0 means an immediate failover, but a start still needs time. The policy uses the same
	// minimum.
	return max(c.PrimaryStartTimeout, 10*time.Second)
}

// Reload rereads the local settings and calls onApplied once they are in effect.
func (c *Config) Reload(ctx context.Context, onApplied func()) ([]string, error) {
	if !c.Host.Await(ctx, sched.NoTimeout, func() bool { return !c.reloading }) {
		return nil, fmt.Errorf("another reload is in progress: %w", ctx.Err())
	}
	c.reloading = true
	defer func() { c.reloading = false }()
	r, err := sched.CallUserCode(ctx, c.Host, sched.UserCodeGrace, func() (ReloadResult, error) {
		c.onReloadMu.Lock() // An abandoned call may still be running.
		defer c.onReloadMu.Unlock()
		return c.options.OnReload(ctx)
	})
	if err != nil {
		reason := component.OneLine(err.Error())
		c.Problems.SetAction(problemcode.LocalConfigInvalid,
			"the local configuration is invalid, so the previous one stays in effect: "+reason,
			problem.Action{Kind: actionkind.EditAndReload, Object: "correct that", After: "; `pgregent validate` checks a file"})
		c.Inbox.WakeLoop()
		return nil, errors.New(reason)
	}
	c.Problems.Clear(problemcode.LocalConfigInvalid)
	apply := func() { // This runs even if ctx is done in the meantime.
		c.options.Tags, c.options.Local = component.DeepCopy(r.Tags), component.DeepCopy(r.Local)
		c.applyDynamic(c.Dynamic)
		c.Problems.SetAction(problemcode.AgentRestartRequired, r.Waiting, problem.Action{Kind: actionkind.RestartAgent, After: ", or revert the change and reload"})
		c.options.Warnings = slices.Clone(r.Warnings)
		c.options.CertificateExpiry = maps.Clone(r.CertificateExpiry)
		c.Log.Info("reloaded local configuration")
		onApplied()
	}
	if !c.Inbox.Opened() {
		// The agent is waiting for the DCS. Waiting for the loop would block the reload that corrects the DCS's address.
		c.Inbox.Post(apply)
	} else if err := c.Inbox.RunInLoop(ctx, func() error { apply(); return nil }); err != nil {
		return nil, err
	}
	if r.Waiting != "" {
		return append([]string{r.Waiting}, r.Messages...), nil
	}
	return r.Messages, nil
}

// DynamicConfigFileName is the copy of the config key in the data directory. It applies until the DCS responds. Patroni
// uses the same file, and a copy that it wrote is read too.
const DynamicConfigFileName = "patroni.dynamic.json"

// SaveDynamicFile keeps DynamicConfigFileName equal to the config key. It leaves out invalid values, so that the last
// valid ones survive a restart. Writes run in the background, because a stalled disk must not block the loop, and one
// at a time, so that an older copy never replaces a newer one. A failed write is repeated after a minute.
func (c *Config) SaveDynamicFile(ctx context.Context) {
	stored := c.store.Config
	it, ok := c.store.Snapshot.Item(cluster.KeyConfig)
	if !ok || stored.Err != nil || c.savingDynamicFile {
		return
	}
	value := it.Value
	if len(stored.Dynamic.Unusable) > 0 {
		value = cluster.EncodeConfig(c.rawDynamic)
	}
	isRetry := bytes.Equal(value, c.dynamicFileContent)
	if isRetry && (c.dynamicFileRetryAt == 0 || c.Host.Now() < c.dynamicFileRetryAt) {
		return
	}
	value = bytes.Clone(value)
	c.dynamicFileContent, c.savingDynamicFile, c.dynamicFileRetryAt = value, true, 0
	c.Host.Go(func() {
		err := c.DataDisk.Save(ctx, DynamicConfigFileName, value)
		c.savingDynamicFile = false
		if err != nil {
			c.dynamicFileRetryAt = c.Host.Now() + time.Minute
		}
		if isRetry { // The failure has been logged, and a callback would start a cycle, which reads the DCS.
			return
		}
		c.Inbox.Post(func() {
			if err != nil {
				c.Log.Warn("failed to save copy of the dynamic configuration", "file", DynamicConfigFileName, "error", err)
			}
		})
	})
}

// AwaitDynamicFileSave waits up to component.ExitSaveTimeout for a write in progress when the agent exits. The write's
// context is already canceled, so a write that is stalled on the disk does not replace the file later, unless it is
// stalled in the rename itself.
func (c *Config) AwaitDynamicFileSave() {
	if !c.Host.Await(context.Background(), component.ExitSaveTimeout, func() bool {
		return !c.savingDynamicFile
	}) {
		c.Log.Warn("timed out saving copy of the dynamic configuration", "file", DynamicConfigFileName)
	}
}

// ReloadResult is the result of rereading the local settings.
type ReloadResult struct {
	Tags  cluster.Tags
	Local postgres.Settings
	// Waiting describes, in one sentence, the changes that are not in effect yet and how to apply them. It is reported
	// as a problem until a later reload clears it. It is empty if all changes are in effect.
	Waiting string
	// Messages are additional messages for the caller of Reload.
	Messages []string
	// Warnings and CertificateExpiry replace the fields of the same names in Options.
	Warnings          []problem.Problem
	CertificateExpiry map[string]time.Time
}
