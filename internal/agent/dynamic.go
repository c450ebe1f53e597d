package agent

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

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// config is the configuration in effect: the valid part of the dynamic configuration, and the PostgreSQL settings
// merged from it and the local file.
//
// Other tools can write invalid values to the config key. Each invalid value is reported, and its last valid value
// stays in effect.
type config struct {
	*common
	store *store

	cluster.Dynamic
	Settings postgres.Settings
	Unpaused time.Duration  // when the cluster was last resumed; 0 if never
	merged   bool           // the configuration from the DCS has been applied
	raw      map[string]any // Dynamic in the form of the config key; nil until one is read
	// BootstrapError explains why bootstrap.dcs is invalid. It is empty if bootstrap.dcs is valid.
	BootstrapError string
	// MissingCapability names the settings that keep this member from being the leader, because its controller does
	// not support them. It is empty if there are none.
	MissingCapability string

	slots postgres.SlotSettings
	// fallbackHost is the host of the remote cluster to follow while none of its hosts is a primary.
	fallbackHost string

	copied  []byte // content of the copy in the data directory
	copying bool   // the copy is being written

	audit configAudit

	reloading bool       // serializes reloads
	reading   sync.Mutex // held during Config.OnReload, which may outlive its reload
}

// load restores the last applied configuration from disk, before the DCS is read. If the file is missing or corrupt,
// bootstrap.dcs stays in effect.
func (c *config) load() {
	c.disableUnsupported()
	b, err := c.deps.Disk.Load(dynamicFile)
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
		c.log.Warn("ignoring unreadable copy of the dynamic configuration", "file", dynamicFile, "error", err)
		return
	}
	c.use(c.usable(cluster.Config{Raw: raw, Dynamic: cluster.ParseDynamic(raw)}))
	c.log.Debug("using saved dynamic configuration until the DCS responds", "file", dynamicFile)
}

// usable returns the valid and permitted part of a configuration.
func (c *config) usable(stored cluster.Config) cluster.Dynamic {
	if len(stored.Dynamic.Unusable) == 0 {
		c.raw = stored.Raw
		return c.permitted(stored.Dynamic)
	}
	c.raw = cluster.EffectiveConfig(stored.Raw, c.raw)
	return c.permitted(cluster.ParseDynamic(c.raw))
}

// stored returns the configuration in effect in the form of the config key, or nil if none has been read.
func (c *config) stored() map[string]any { return c.raw }

func (c *config) use(d cluster.Dynamic) {
	c.Dynamic, c.Settings = d, mergeSettings(standbySettings(c.cfg.Local, d.Remote), d.PostgreSQL)
	c.Settings.Slots = c.slots
	c.reportUnsupported()
	c.disableUnsupported()
}

// address returns the PostgreSQL address of a member, or of the remote cluster for cluster.RemotePrimary.
func (c *config) address(name string) (host string, port int) {
	if name == cluster.RemotePrimary {
		return cmp.Or(c.fallbackHost, c.Remote.Host), c.Remote.Port
	}
	m, _ := c.store.Member(name)
	return m.HostPort()
}

// setFallbackHost sets the remote host to follow while none of them is a primary. An empty host means that one is.
func (c *config) setFallbackHost(host string) {
	if c.Remote.Host == "" {
		host = "" // This is no longer a standby cluster.
	}
	c.fallbackHost = host
}

// source returns the named member as a source for cloning, rewinding or probing.
func (c *config) source(name string) (postgres.Source, error) {
	host, port := c.address(name)
	if host == "" {
		return postgres.Source{}, fmt.Errorf("member %q has no conn_url in the DCS", name)
	}
	return postgres.Source{Name: name, Host: host, Port: port, Remote: name == cluster.RemotePrimary}, nil
}

// setSlotSettings sets the PostgreSQL settings that logical slots require. They depend on the members and the
// configuration.
func (c *config) setSlotSettings(s postgres.SlotSettings) { c.slots, c.Settings.Slots = s, s }

// applyStored applies the configuration last read from the DCS and reports whether it changed.
func (c *config) applyStored() bool {
	c.reportProblems()
	c.audit.observe(c.log, c.store.Snap, c.store.Config, c.raw)
	stored := c.store.Config
	if !stored.Present || stored.Err != nil {
		return false // As in Patroni, the current configuration stays in effect.
	}
	now := c.usable(stored)
	// The first configuration from the DCS is applied even if it equals the file's, because until then PostgreSQL had
	// only the local settings.
	if c.merged && reflect.DeepEqual(now, c.Dynamic) {
		return false
	}
	c.merged = true
	for _, w := range now.Warnings {
		c.log.Warn("questionable setting in dynamic configuration", "detail", w)
	}
	if c.Pause && !now.Pause {
		c.Unpaused = c.host.Now()
	}
	c.use(now)
	return true
}

// reportProblems reports an invalid dynamic configuration until it is fixed, and an invalid bootstrap.dcs until the
// cluster exists.
func (c *config) reportProblems() {
	stored, text, remedy := c.store.Config, "", ""
	switch {
	case stored.Present && stored.Err != nil:
		text = "the dynamic configuration in the DCS cannot be parsed, so the last valid one stays in effect"
		remedy = "replace it with `pgregent edit-config --replace FILE`"
	case len(stored.Dynamic.Unusable) > 0:
		text = "invalid dynamic configuration: " + faultTexts(stored.Dynamic.Unusable)
		remedy = "correct it with `pgregent edit-config`; the last valid value stays in effect until then"
	}
	c.problems.set(problem.DynamicConfigInvalid, text, remedy)
	text = ""
	if c.BootstrapError != "" && !c.store.Initialize.Present && !c.cfg.NoBootstrap {
		text = "this member cannot bootstrap the cluster because bootstrap.dcs is invalid: " + c.BootstrapError
	}
	c.problems.set(problem.BootstrapConfigInvalid, text, "correct the configuration file and restart the agent")
}

func faultTexts(faults []cluster.InvalidValue) string {
	var all []string
	for _, f := range faults {
		all = append(all, f.Text)
	}
	return strings.Join(all, "; ")
}

// startTimeout returns how long PostgreSQL may take to start before the start counts as failed.
func (c *config) startTimeout() time.Duration {
	return max(c.PrimaryStartTimeout, 10*time.Second) // 0 means immediately. The policy uses the same minimum.
}

// Reload rereads the local settings with Config.OnReload and waits until the loop has applied them or ctx is done. The
// returned messages describe the changes that are not in effect yet. After an error, all previous settings stay in
// effect, and the node reports a problem until a reload succeeds.
func (n *Node) Reload(ctx context.Context) ([]string, error) {
	if n.cfg.OnReload == nil {
		return nil, nil
	}
	return sched.Do(n.host, func() ([]string, error) { return n.config.reload(ctx, n.postgres.settingsDue) })
}

// reload rereads the local settings and calls taken once they are in effect.
func (c *config) reload(ctx context.Context, taken func()) ([]string, error) {
	if !c.host.Await(ctx, sched.NoTimeout, func() bool { return !c.reloading }) {
		return nil, fmt.Errorf("another reload is in progress: %w", ctx.Err())
	}
	c.reloading = true
	defer func() { c.reloading = false }()
	r, err := sched.CallUserCode(ctx, c.host, sched.UserCodeGrace, func() (Reloaded, error) {
		c.reading.Lock() // An abandoned call may still be running.
		defer c.reading.Unlock()
		return c.cfg.OnReload(ctx)
	})
	if err != nil {
		reason := strings.ReplaceAll(err.Error(), "\n", "; ")
		c.problems.set(problem.LocalConfigInvalid,
			"the local configuration is invalid, so the previous one stays in effect: "+reason,
			"check the file with `pgregent validate`, correct it and reload")
		c.post(func() {})
		return nil, errors.New(reason)
	}
	err = c.inLoop(ctx, func() error { // This runs even if ctx is done in the meantime.
		c.cfg.Tags, c.cfg.Local = deepCopy(r.Tags), deepCopy(r.Local)
		c.use(c.Dynamic)
		c.problems.clear(problem.LocalConfigInvalid)
		c.problems.set(problem.AgentRestartRequired, r.Waiting, "restart the agent, or revert the change and reload")
		c.cfg.Warnings = slices.Clone(r.Warnings)
		c.cfg.CertificateExpiry = maps.Clone(r.CertificateExpiry)
		c.log.Info("reloaded local configuration")
		taken()
		return nil
	})
	if err != nil {
		return nil, err
	}
	if r.Waiting != "" {
		return append([]string{r.Waiting}, r.Remarks...), nil
	}
	return r.Remarks, nil
}

// dynamicFile is the copy of the config key in the data directory. It applies until the DCS responds. Patroni uses the
// same file, and a copy that it wrote is read too.
const dynamicFile = "patroni.dynamic.json"

// saveCopy keeps dynamicFile equal to the config key. It leaves out invalid values, so that the last valid ones survive
// a restart. Writes run in the background, because a stalled disk must not block the loop, and one at a time, so that
// an older copy never replaces a newer one.
func (c *config) saveCopy(ctx context.Context) {
	stored := c.store.Config
	it, ok := c.store.Snap.Item(cluster.KeyConfig)
	if !ok || stored.Err != nil || c.copying {
		return
	}
	value := it.Value
	if len(stored.Dynamic.Unusable) > 0 {
		value = cluster.EncodeConfig(c.raw)
	}
	if bytes.Equal(value, c.copied) {
		return
	}
	value = bytes.Clone(value)
	c.copied, c.copying = value, true // A failed write is retried at the next change.
	c.host.Go(func() {
		err := c.deps.Disk.Save(ctx, dynamicFile, value)
		c.copying = false
		c.post(func() {
			if err != nil {
				c.log.Warn("failed to save copy of the dynamic configuration", "file", dynamicFile, "error", err)
			}
		})
	})
}

// copyGrace is how long Run waits on exit for a file that is being written.
const copyGrace = time.Second

// awaitCopy waits up to copyGrace for a write in progress when Run returns. The write's context is already canceled, so
// a write that is stalled on the disk does not replace the file later, unless it is stalled in the rename itself.
func (c *config) awaitCopy() {
	if !c.host.Await(context.Background(), copyGrace, func() bool {
		return !c.copying
	}) {
		c.log.Warn("timed out saving copy of the dynamic configuration", "file", dynamicFile)
	}
}
