package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"strconv"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/consul"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/embedded"
)

// openStore opens the configured DCS at the cluster's prefix, /<namespace>/<scope>. member is set for a daemon, which
// needs a complete member configuration, and unset for other commands.
func (o Options) openStore(ctx context.Context, c *config.Config, member bool, log *slog.Logger) (*dcs.Client, error) {
	prefix := newEnv(c, log).Prefix
	var store dcs.Store
	var err error
	switch name := c.DCSSectionName(); name {
	case "etcd3":
		store, err = openEtcd(ctx, c.Section(name), prefix, log)
	case config.EmbeddedSection:
		if member {
			err = embedded.CheckMembership(ctx, *c.Embedded)
		}
		if err == nil {
			store, err = embedded.OpenStore(ctx, *c.Embedded, log)
		}
	case "consul":
		store, err = openConsul(ctx, c, prefix, log)
	case "zookeeper", "exhibitor":
		store, err = openZooKeeper(ctx, c, prefix, log)
	case "kubernetes":
		store, err = openKubernetes(ctx, c, prefix, member, log)
	default:
		store, err = o.openCustomStore(ctx, c, log)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.DCSSectionName(), err)
	}
	return dcs.NewClient(store, nil), nil
}

// reloadableStoreSettings returns the settings from next that can be applied to the open DCS client: all settings for
// etcd, and the token and certificates for Consul. It returns nil for other backends.
func reloadableStoreSettings(started, next *config.Config) (settings any, err error) {
	name := started.DCSSectionName()
	if next.DCSSectionName() != name {
		next = started // changing the backend needs a restart (config.Compare)
	}
	switch name {
	case "etcd3":
		settings, err = etcdConfig(next.Section(name))
	case "consul":
		s := maps.Clone(started.Section(name))
		for _, key := range []string{"token", "cacert", "cert", "key", "verify"} {
			s[key] = next.Section(name)[key]
		}
		settings, err = consulConfig(s)
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", name, err)
	}
	return settings, err
}

// reloadStore applies changed DCS settings. On error the previous settings stay in effect. The caller does not reject
// the file then, because the settings may be correct and the servers not yet ready for them.
func (d *daemon) reloadStore(ctx context.Context, next any) (err error) {
	if d.store == nil || reflect.DeepEqual(next, d.storeSettings) {
		return nil
	}
	if d.store.redirect(d.storeOpener(next)) {
		d.storeSettings = next
		return nil
	}
	switch s := d.store.currentClient().Backend().(type) {
	case *etcd.Store:
		err = s.Reconfigure(ctx, next.(etcd.Config))
	case interface {
		Reconfigure(context.Context, consul.Config) error
	}: // *consul.Store or *catalog
		err = s.Reconfigure(ctx, next.(consul.Config))
	}
	if err != nil {
		return fmt.Errorf("failed to apply the changed settings of %s, so the previous ones stay in effect: %w; "+
			"correct them, or reload again when the DCS accepts them", d.config.DCSSectionName(), err)
	}
	d.storeSettings = next
	return nil
}

// storeOpener returns the function that opens the cluster's prefix with a result of reloadableStoreSettings.
func (d *daemon) storeOpener(settings any) openFunc {
	prefix := newEnv(d.config, d.log).Prefix
	return func(ctx context.Context) (*dcs.Client, error) {
		var store dcs.Store
		var err error
		switch s := settings.(type) {
		case etcd.Config:
			s.Prefix, s.Logger = prefix, d.log
			store, err = etcd.Open(ctx, s)
		case consul.Config:
			store, err = openConsulWith(ctx, d.config, s, prefix, d.log)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", d.config.DCSSectionName(), err)
		}
		return dcs.NewClient(store, nil), nil
	}
}

func openEtcd(ctx context.Context, s config.Section, prefix string, log *slog.Logger) (dcs.Store, error) {
	e, err := etcdConfig(s)
	if err != nil {
		return nil, err
	}
	e.Prefix, e.Logger = prefix, log
	return etcd.Open(ctx, e)
}

// etcdConfig parses the etcd3 section.
func etcdConfig(s config.Section) (etcd.Config, error) {
	e := etcd.Config{
		Host: s.Text("host"), Hosts: s.List("hosts"), URL: s.Text("url"), Proxy: s.Text("proxy"), SRV: s.Text("srv"),
		SRVSuffix: s.Text("srv_suffix"),
		Protocol:  s.Text("protocol"), Username: s.Text("username"), Password: s.Text("password"),
		CACert: s.Text("cacert"), Cert: s.Text("cert"), Key: s.Text("key"),
		UseProxies: s.Bool("use_proxies"),
	}
	if p := s.Text("port"); p != "" {
		port, err := strconv.Atoi(p)
		if err != nil || port < 1 || port > 65535 {
			return etcd.Config{}, fmt.Errorf("port is %q, expected a number from 1 to 65535", p)
		}
		e.Port = port
	}
	return e, nil
}
