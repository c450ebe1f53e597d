//go:build linux

package embeddeddcs

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/config/configfile"
	"github.com/pgregent/pgregent/internal/config/configfile/etcdsection"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// Backend returns the backend for the embedded_etcd section, for [admin.LoadOptions]. It connects with the member's
// certificate, so the caller must be able to read the member's key.
func Backend() admin.Backend {
	const section = configfile.EmbeddedSection
	return admin.Backend{Section: section, Open: func(ctx context.Context, c admin.BackendConfig) (dcs.Store, error) {
		etcd := embeddedConfig(c.Settings)
		if etcd == nil {
			return nil, ErrExternalDCS
		}
		store, err := embedded.OpenStore(ctx, *etcd, slog.New(slog.DiscardHandler))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", section, err)
		}
		return dcsclient.New(store), nil
	}}
}

// embeddedConfig returns the settings of the embedded DCS, or nil if there are none. It does not validate them, because a
// client needs only some.
func embeddedConfig(settings map[string]any) *embedded.Config {
	r := &configfile.Reader{Section: settings}
	f := configfile.DecodeFile(r, nil)
	return etcdsection.ParseEmbedded(r, &f)
}
