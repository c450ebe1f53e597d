package daemon

import (
	"context"
	"errors"
	"fmt"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/dcs/consul"
	"github.com/pgregent/pgregent/internal/format/pyvalue"
)

// consulRouteCheckCallbacks returns a callback that tests the member's Consul service, if it registers one. The
// callback has nothing to apply, because serviceRegisteringStore maintains the service.
func (d *daemon) consulRouteCheckCallbacks() []callbacks.Callback {
	if d.config.DCSSectionName() != "consul" || !pyvalue.ParseBool(d.config.Section("consul")["register_service"]) {
		return nil
	}
	nothing := callbacks.Func(func(context.Context, callbacks.Event) error { return nil })
	return []callbacks.Callback{callbacks.With(nothing, callbacks.Options{Name: "consul service", CheckRoute: d.checkConsulRoute})}
}

func (d *daemon) checkConsulRoute(ctx context.Context, _ callbacks.Primary) error {
	var catalog *serviceRegisteringStore
	if client := d.store.currentClient(); client != nil {
		catalog, _ = client.Backend().(*serviceRegisteringStore)
	}
	if catalog == nil {
		return errors.New("the agent has not connected to Consul")
	}
	err := catalog.registrar.CheckPrimary(ctx, d.config.Scope, d.config.Name)
	if err == nil {
		return nil
	}
	if errors.Is(err, consul.ErrNotChecked) {
		return &callbacks.RouteError{Err: fmt.Errorf("%w: %w", callbacks.ErrRouteUnverified, err),
			Remedy: "repeat the check after consul.service_check_interval"}
	}
	remedy := "make sure that the token may write the service, and that Consul's agent can reach the REST API"
	if d.config.RestAPI.CertFile != "" {
		remedy += " and trusts its CA: add the CA's certificate to the system's trust store on every member, and restart Consul's agent"
	}
	return &callbacks.RouteError{Err: err, Remedy: remedy}
}
