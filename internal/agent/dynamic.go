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
	"github.com/pgregent/pgregent/postgres"
)

// config is the configuration in force: the dynamic one as far as it can be used, and PostgreSQL's settings, which the
// local file has a part in.
//
// Somebody may write into the key `config` what no part of pgregent would: each value that cannot be used leaves the
// last one that could in force, and is shown.
type config struct {
	*common
	store *store

	cluster.Dynamic
	Settings postgres.Settings
	Unpaused time.Duration  // when the last pause ended; 0: there was none
	merged   bool           // the store's configuration counts already
	raw      map[string]any // Dynamic, in the form of the key; nil: nothing was read yet
	// what is wrong with the configuration that a new cluster would get from here; empty: nothing
	BootstrapError string

	slots postgres.SlotSettings
	// fallbackHost is the one of several hosts of the other cluster that is followed while none of them takes writes.
	fallbackHost string

	copied  []byte // what the copy in the data directory holds
	copying bool   // it is being written

	audit configAudit

	reloading bool       // one at a time
	reading   sync.Mutex // held by Config.OnReload, which may have been left behind
}

// load takes the configuration that was last in force here, before the store is asked. Without a file, or
// with one that is damaged, `bootstrap.dcs` stays in force.
func (c *config) load() {
	b, err := c.deps.Disk.Load(dynamicFile)
	var raw map[string]any
	if err == nil {
		err = json.Unmarshal(b, &raw)
	}
	if err == nil && raw == nil {
		err = errors.New("it holds no settings")
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return
	case err != nil:
		c.log.Warn("the copy of the dynamic configuration cannot be used; the store will tell", "file", dynamicFile,
			"error", err)
		return
	}
	c.use(c.usable(cluster.Config{Raw: raw, Dynamic: cluster.ParseDynamic(raw)}))
	c.log.Info("the dynamic configuration is the last one that was in force here, until the store answers", "file",
		dynamicFile)
}

// usable is what counts of a configuration.
func (c *config) usable(stored cluster.Config) cluster.Dynamic {
	if len(stored.Dynamic.Unusable) == 0 {
		c.raw = stored.Raw
		return c.permitted(stored.Dynamic)
	}
	c.raw = cluster.Usable(stored.Raw, c.raw)
	return c.permitted(cluster.ParseDynamic(c.raw))
}

// stored is the configuration in force, in the form of the key; nil: none was read yet.
func (c *config) stored() map[string]any { return c.raw }

func (c *config) use(d cluster.Dynamic) {
	c.Dynamic, c.Settings = d, mergeSettings(standbySettings(c.cfg.Local, d.Remote), d.PostgreSQL)
	c.Settings.Slots = c.slots
}

// address is where a member's server is reached, or that outside which the leader of a standby cluster follows.
func (c *config) address(name string) (host string, port int) {
	if name == cluster.RemotePrimary {
		return cmp.Or(c.fallbackHost, c.Remote.Host), c.Remote.Port
	}
	m, _ := c.store.Member(name)
	return m.HostPort()
}

// setFallbackHost says which of several hosts of the other cluster is followed while none of them takes writes; empty: one
// does.
func (c *config) setFallbackHost(host string) {
	if c.Remote.Host == "" {
		host = "" // none is followed any more
	}
	c.fallbackHost = host
}

// source is where its data are copied from.
func (c *config) source(name string) (postgres.Source, error) {
	host, port := c.address(name)
	if host == "" {
		return postgres.Source{}, fmt.Errorf("member %q publishes no conn_url to copy from", name)
	}
	return postgres.Source{Name: name, Host: host, Port: port, Outside: name == cluster.RemotePrimary}, nil
}

// setSlotSettings takes over what logical slots need: it follows from who is there, and from the configuration.
func (c *config) setSlotSettings(s postgres.SlotSettings) { c.slots, c.Settings.Slots = s, s }

// applyStored takes over what the store holds, and says whether it is another configuration.
func (c *config) applyStored() bool {
	c.reportProblems()
	c.audit.observe(c.log, c.store.Snap, c.store.Config, c.raw)
	stored := c.store.Config
	if !stored.Present || stored.Err != nil {
		return false // the configuration in force stays (reference section 1.3)
	}
	now := c.usable(stored)
	// The first one of the store counts even when it says what the file said: until then PostgreSQL had the local
	// settings alone.
	if c.merged && reflect.DeepEqual(now, c.Dynamic) {
		return false
	}
	c.merged = true
	for _, w := range now.Warnings {
		c.log.Warn("dynamic configuration", "warning", w)
	}
	if c.Pause && !now.Pause {
		c.Unpaused = c.host.Now()
	}
	c.use(now)
	return true
}

// reportProblems shows what is wrong with the dynamic configuration, until it is mended, and with the one for a new cluster,
// until there is a cluster.
func (c *config) reportProblems() {
	stored, text := c.store.Config, ""
	switch {
	case stored.Present && stored.Err != nil:
		text = "the dynamic configuration in the store cannot be read, and the last one stays in force: write it anew with edit-config --replace"
	case len(stored.Dynamic.Unusable) > 0:
		text = "dynamic configuration: " + faultTexts(stored.Dynamic.Unusable) +
			"; the last usable value stays in force until edit-config corrects it"
	}
	c.problems.set("config", text)
	text = ""
	if c.BootstrapError != "" && !c.store.Initialize.Present && !c.cfg.NoBootstrap {
		text = "this node creates no cluster, because of bootstrap.dcs: " + c.BootstrapError +
			"; correct the file and start the agent again"
	}
	c.problems.set("bootstrap", text)
}

func faultTexts(faults []cluster.Fault) string {
	var all []string
	for _, f := range faults {
		all = append(all, f.Text)
	}
	return strings.Join(all, "; ")
}

// startTimeout is how long PostgreSQL may take to start before the rules for a primary that does not come up apply.
func (c *config) startTimeout() time.Duration {
	return max(c.PrimaryStartTimeout, 10*time.Second) // 0 means at once; the policy has the same floor
}

// Subjects of problems that come from the local settings.
const (
	problemReload  = "local settings"
	problemWaiting = "local settings that wait"
)

// Reload reads the local settings again (Config.OnReload), and returns when the loop has taken them over, or with ctx.
// The remarks say what of them does not count yet, and why. After an error the old settings are in force, all of them,
// and the node says so (rest.Status, `list`) until a reload succeeds.
func (n *Node) Reload(ctx context.Context) ([]string, error) {
	if n.cfg.OnReload == nil {
		return nil, nil
	}
	return enter(n.host, func() ([]string, error) { return n.config.reload(ctx, n.postgres.settingsDue) })
}

// reload reads the local settings, and calls taken when they are in force.
func (c *config) reload(ctx context.Context, taken func()) ([]string, error) {
	if !c.host.Await(ctx, noTimeout, func() bool { return !c.reloading }) {
		return nil, fmt.Errorf("another reload is under way: %w", ctx.Err())
	}
	c.reloading = true
	defer func() { c.reloading = false }()
	r, err := callUserCode(ctx, c.host, userCodeGrace, func() (Reloaded, error) {
		c.reading.Lock() // one that was left behind has not ended
		defer c.reading.Unlock()
		return c.cfg.OnReload(ctx)
	})
	if err != nil {
		reason := strings.ReplaceAll(err.Error(), "\n", "; ")
		c.problems.set(problemReload, "the local configuration cannot be used and the one before stays in force: "+
			reason)
		c.post(func() {})
		return nil, errors.New(reason)
	}
	err = c.inLoop(ctx, func() error { // also when ctx ends meanwhile
		c.cfg.Tags, c.cfg.Local = deepCopy(r.Tags), deepCopy(r.Local)
		c.use(c.Dynamic)
		c.problems.set(problemReload, "")
		c.problems.set(problemWaiting, r.Waiting)
		c.cfg.Warnings = slices.Clone(r.Warnings)
		c.cfg.CertificateExpiry = maps.Clone(r.CertificateExpiry)
		c.log.Info("the configuration was reloaded")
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

// dynamicFile is Patroni's copy of the key `config` in the data directory: what counts until the store has answered
// (reference sections 4.1 and 7). The file that another program wrote there is read too.
const dynamicFile = "patroni.dynamic.json"

// saveCopy keeps the copy as the key is, but for what cannot be used there: that would cost the last good values with
// the next start. One copy is written at a time, so that an older one never replaces a newer one; what the key says
// when that has ended is written then. It is written beside the loop: a disk that hangs must not hold that.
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
	c.copied, c.copying = value, true // with an error too: the next change tries again
	c.host.Go(func() {
		err := c.deps.Disk.Save(ctx, dynamicFile, value)
		c.copying = false
		c.post(func() {
			if err != nil {
				c.log.Warn("the copy of the dynamic configuration could not be written", "file", dynamicFile, "error",
					err)
			}
		})
	})
}

// copyGrace is how long Run waits, when it ends, for a copy that is just being written.
const copyGrace = time.Second

// awaitCopy ends the copy with Run, whose context has ended. A disk that hangs does not keep Run from returning: what
// it still holds back then replaces nothing, unless it is the rename itself.
func (c *config) awaitCopy() {
	if !c.host.Await(context.Background(), copyGrace, func() bool {
		return !c.copying
	}) {
		c.log.Warn("the copy of the dynamic configuration is left half written: the disk does not answer", "file",
			dynamicFile)
	}
}
