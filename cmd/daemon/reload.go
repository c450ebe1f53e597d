package daemon

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local"
)

// reloadable is what a reload puts in force, and all that it looks at: a setting that counts after a reload
// (config.ChangeReload) is in here.
type reloadable struct {
	log     config.Log
	ctl     config.Ctl
	api     config.RestAPI
	scripts config.Scripts
	tags    cluster.Tags
	local   postgres.Settings
	users   local.Accounts
	store   any
}

func reloadableOf(started, c *config.Config) (reloadable, error) {
	store, err := liveSettings(started, c)
	ctl := c.Ctl
	ctl.RequireTLS = started.Ctl.RequireTLS // TLS is turned on or off only by a restart
	return reloadable{
		log: c.Log, ctl: ctl, api: c.RestAPI, scripts: c.Scripts, tags: c.Tags, local: c.Local, store: store,
		users: local.Accounts{Superuser: c.PostgreSQL.Superuser, Replication: c.PostgreSQL.Replication,
			Rewind: c.PostgreSQL.Rewind},
	}, err
}

// reload reads the file again. Everything that can be wrong is looked at first, so that a file that cannot be used
// changes nothing. What needs a restart of the agent keeps its old value and is named.
func (d *daemon) reload(ctx context.Context) (ha.Reloaded, error) {
	c, warnings, err := config.Load(d.path, d.environ, d.options.sections()...)
	if err != nil {
		return ha.Reloaded{}, fmt.Errorf("%s: %w", d.path, err)
	}
	for _, w := range slices.Concat(warnings, c.SecurityWarnings()) {
		d.log.Warn("configuration", "warning", w)
	}
	r, err := reloadableOf(d.config, c)
	if err != nil {
		return ha.Reloaded{}, err
	}
	logs, err := d.logs.prepare(r.log)
	if err != nil {
		return ha.Reloaded{}, err
	}
	ask, err := d.peers.prepare(r.ctl)
	if err != nil {
		return ha.Reloaded{}, err
	}
	serve := func(context.Context) {}
	if api := d.api.Load(); api != nil {
		if serve, err = api.prepare(r.api); err != nil {
			return ha.Reloaded{}, err
		}
	}
	var refused []string
	if d.server != nil {
		if refused, err = d.server.SetAccounts(ctx, r.users); err != nil {
			return ha.Reloaded{}, fmt.Errorf("postgresql.authentication: %w", err)
		}
	}
	logs()
	ask()
	serve(ctx)
	d.scripts.reload(r.scripts)
	changes := config.Compare(d.config, c)
	waiting := changes.Waiting()
	if err := d.reloadStore(ctx, r.store); err != nil {
		waiting = strings.TrimPrefix(waiting+"; "+err.Error(), "; ")
	}
	return ha.Reloaded{Tags: r.tags, Local: r.local, Waiting: waiting,
		Warnings: c.SecurityProblems(), CertificateExpiry: c.CertificateExpiry(),
		Remarks: slices.Concat(refused, changes.Remarks(), warnings)}, nil
}
