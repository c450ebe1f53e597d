package config

import (
	"context"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/configfile"
)

// Backends returns a backend for every DCS section, built in or custom. Each of them calls open.
func Backends(custom []configfile.CustomSection, open func(context.Context, *Config) (dcs.Store, error)) []admin.Backend {
	var backends []admin.Backend
	for _, section := range configfile.AllDCSSectionNames(custom) {
		backends = append(backends, admin.Backend{Section: section,
			Open: func(ctx context.Context, c admin.BackendConfig) (dcs.Store, error) {
				return open(ctx, ForClient(c.Settings, custom))
			}})
	}
	return backends
}
