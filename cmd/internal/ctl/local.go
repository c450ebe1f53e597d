package ctl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"time"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/internal/embedded"
)

// This file supports the commands that act on the member on this machine.

// errExternalDCS is the error of a command that needs the embedded DCS.
var errExternalDCS = errors.New("the configuration file has no " + config.EmbeddedSection + " section; this command is for the embedded DCS")

var errNotLocal = errors.New("this command acts on the member on this machine; name its configuration file with -c, and do not use --dcs-url")

// localSession returns a session for the member on this machine. It does not connect to the DCS.
func (a *app) localSession() (*session, error) {
	s, err := a.newSession("")
	if err == nil && (s.config.Name == "" || a.configFile() == "" || a.dcsURL != "") {
		err = errNotLocal
	}
	return s, err
}

// checkStopped returns an error if the agent or the etcd of the member that c describes is running.
func checkStopped(ctx context.Context, c *config.Config) error {
	if c.Embedded != nil && embedded.Running(*c.Embedded) || !c.IsWitness() && isListening(ctx, c.RestAPI.URL()) {
		return fmt.Errorf("%s is running; stop it first, for example with systemctl stop pgregent@%[1]s pgregent-dcs@%[1]s",
			c.Name)
	}
	return nil
}

// isListening reports whether the host and port of a URL accept a connection. Unlike a request, this also detects a
// process that is stalled or waits for a quorum.
func isListening(ctx context.Context, address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	conn, err := (&net.Dialer{Timeout: 2 * time.Second}).DialContext(ctx, "tcp", u.Host)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// retry calls f until it returns nil. After the timeout it returns the last error.
func retry(ctx context.Context, timeout time.Duration, f func() error) error {
	expired := time.After(timeout)
	for {
		err := f()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-expired:
			return fmt.Errorf("timed out after %v: %w", timeout, err)
		case <-time.After(250 * time.Millisecond):
		}
	}
}
