//go:build linux

package embeddeddcs

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/rest"
)

// memberTimeout limits a request that a member serves at once.
const memberTimeout = 10 * time.Second

// connection is an operation's access to the DCS and to the members' REST APIs.
type connection struct {
	store dcs.Store
	rest  *rest.Client
	state ops.State // as read by connect
}

// connect opens and reads the DCS, with the passwords and certificates that the member has now. It refuses a DCS that the
// cluster has left.
func (m *Member) connect(ctx context.Context) (*connection, error) {
	config, err := admin.LoadConfig(m.path, m.options)
	if err != nil {
		return nil, err
	}
	if config.OpenDCS == nil {
		return nil, newError(admin.ErrNoDCS, "this operation needs the DCS; add a backend for the %s section to "+
			"LoadOptions.Backends", m.file.DCSSectionName())
	}
	opening, cancel := context.WithTimeout(ctx, ops.DCSTimeout)
	defer cancel()
	store, err := config.OpenDCS(opening)
	if err != nil {
		return nil, classify(admin.ErrUnavailable, err)
	}
	c := &connection{store: store, rest: rest.NewClient(rest.ClientOptions{Username: config.Username,
		Password: config.Password, TLS: config.TLS, RequireTLS: config.RequireTLS})}

	reading, cancel := context.WithTimeout(ctx, ops.DCSTimeout)
	defer cancel()
	snapshot, err := store.Read(reading)
	if err != nil {
		c.close()
		return nil, newError(admin.ErrUnavailable, "cannot read the DCS: %w", err)
	}
	c.state = ops.NewState(snapshot)
	if c.state.Moved() {
		c.close()
		return nil, admin.ErrMoved
	}
	return c, nil
}

func (c *connection) close() {
	c.rest.CloseIdleConnections()
	_ = c.store.Close()
}
